"""A shard's leader in one epoch.

* `participant` executes, in the `order`, under `locks` or `in_place`; it begins with `recovery`
* `commit` is its part in transactions over several shards; all of them share one `state`
* `pending` can be rolled back, `proposals` go to the log, and `held` replies leave as `output`
* kept per key: `write_times` (WATCH), `last_writes` (checkpoints), `history` (delta fetch), `awaited` (blocked clients)
* `floor` refuses requests that were admitted under outdated users or definitions
* `definition_times` is for the second commit, which changes functions and indexes
* `slot_migration` moves keys to another shard, and `slot_routing` tells requests of it
"""
