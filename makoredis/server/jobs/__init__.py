"""Requests that fit no batch. Each is a transaction of its own, or part of a group commit.

* `job` is the state of one, and `jobs` chooses where it runs
* `operations` are what a shard is sent; `performing` runs them at its leader
* `transactions` has WATCH, and the EXEC of a block that was queued
* commands on all keys: `all_keys`, `shares` (a cluster client's part), `ranges`; `indexing` keeps search indexes
  current between requests
* `snapshot_reads` answers READONLY sessions; `definitions` are the functions and indexes of the metadata group,
  which a witness or a removed node gets by `definition_copy`
"""
