"""What follows when a node's tables turn out to be damaged.

* `self_repair`: a node whose shards have other replicas fetches its data again
* `salvage`: keeps what is readable of the only replica
"""
