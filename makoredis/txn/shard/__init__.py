"""A shard's leader in one epoch.

* `participant` executes, in the `order`, under `locks` or `in_place`; it begins with `recovery`
* `commit` is its part in transactions over several shards; all of them share one `state`
* `undecided` is the state of each such transaction, and `long_responses` holds back the repeats of large responses
* `pending` can be rolled back, `proposals` go to the log, and `held` replies leave as `output`
* kept per key: `last_writes` (checkpoints), `history` (delta fetch), `awaited` (blocked clients)
* `floor` refuses requests that were admitted under outdated users or definitions
* `slot_migration` moves keys to another shard, and `slot_routing` tells requests of it
"""
