"""The records of a cluster's members and shards, and functions on those records.

* `shard_set` says which shards exist.
* `members` computes the groups' configurations, and `joining` the one that admits a new node.
* `start_checks` compares a node's file with its stored members.
* `reports` names the groups in log lines for operators.
"""
