"""Opens and removes this node's replicas.

* `driver` decides which shards have a replica here; `loader` and `local_replicas` make those replicas.
* `replay` applies their logs at a start, up to the `replay_marks`.
* For shards without a replica here, `slot_gossip` keeps the slot map current, and `summaries` have the key counts.
"""
