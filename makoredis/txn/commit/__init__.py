"""Transactions over shards: an agreed timestamp order, and speculative two-phase commit.

`coordinator` exchanges `messages` with each shard's `two_phase`, which also decides without a coordinator. They keep a
`coordinated` and an `undecided` record per transaction, and both use `timing`. `ordering` proposes timestamps, and runs
independent transactions. `shard_order` serves clusters below feature level 3.
"""
