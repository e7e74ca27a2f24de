"""Runs requests on a keyspace, for clients of any node.

    leader ─▶ loop ─▶ handlers ─▶ gate ─▶ result

* `loop` is the one loop that executes commands, within `limits`. `handlers` has its rare cases, `watching` has
  WATCH, and `bounds` keeps a script to the keys that a leader may give it
* `leader` makes transactions of a turn's requests. `wire` is their form between nodes
* `waiters` are the blocked clients at a leader; `replayable` says what the fast path may repeat
* `operations` are what else a leader is asked to do, and `performing` does it. `ranges` are read in key order, `values`
  are sent to a coordinator, and `definitions` are lent to a transaction
* `locality` decides whether a request has to run on its client's node
* `looks` are the commands on all keys that each shard answers for its own
* `snapshot_reads` answers READONLY sessions; `indexing` keeps search indexes current between requests
* `held` has the requests that a leader keeps back
* `range_views` keeps the long ranges of lists and streams that clients have yet to read
"""
