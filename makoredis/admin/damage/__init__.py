"""What follows when a node's tables turn out to be damaged.

* `self_repair`: a node whose shards have other replicas fetches its data again
* `waiting`: reports the damage while the store cannot be opened
* `salvage`: keeps what is readable of the only replica
* `removal`: takes keys out of a stopped node's store
"""
