"""Where a key is.

`slots` maps it to a shard, and `leaders` a shard to a node. `shard_set` says which shards exist; `resizing` and
`slot_migration` drive changes.
"""
