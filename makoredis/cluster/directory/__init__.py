"""Where a key is.

`slots` maps a key to a shard, and `leaders` a shard to a node. `slot_migration` moves slots between shards, with
`large_keys` and `journal_copy`.
"""
