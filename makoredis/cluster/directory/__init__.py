"""Where a key is.

`slots` maps it to a shard, and `leaders` a shard to a node. `shard_set` says which shards exist; `resizing` and
`slot_migration` drive changes, the latter with `large_keys` and `journal_copy`. `hosting` decides which shards have a
replica here, and `slot_gossip` keeps the maps of the other nodes current. `summaries` have the key counts of the shards
that a node does not hold.
"""
