"""A shard's leader in transactions over several shards. Each file imports only from those below it.

* `two_phase` has the table of (stage, message)
* `inquiry` decides without the coordinator
* `home` decides a transaction on keys that other shards are `lending`
* `ordering` proposes timestamps, and runs independent transactions; it leaves their `results` to be sent
* `voting` locks, votes and commits
"""
