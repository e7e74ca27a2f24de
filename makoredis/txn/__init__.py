"""Transactions: speculative execution at a shard's leader, and replies that wait until nothing can be lost (pure).

protocol.md explains the protocol. `entries` are what the log carries (`encoding`), and a `gate` is what a reply
waits for.

* `watermark`: when a transaction is final
* `authority`: the version of users and definitions that a request needs
* `shard`: a shard's leader
* `coordinator`: the node that drives a transaction over several shards, by `messages` and with their `timing`
* `replica`: a shard's replicated state and its checkpoint
* `follower`: one snapshot over all shards of a node
* `dedup`: exactly-once execution
"""
