"""From a parsed command to its reply, on the client's node.

    dispatch ─▶ cutter ─▶ router ─▶ in_flight ─▶ a leader, or the scheduler ─▶ router.finish ─▶ reply

* `dispatch` admits commands, and `cutter` makes a request of those that can run together
* `paths` chooses where it runs, with `homes`; `router` starts and finishes it; `in_flight` sends and
  retries it; `accounts` counts it; `long_replies` sends a long range in pieces
* `transactions` has the EXEC of a queued block, `waiting` the blocking commands, and `fast_path` the votes of Jetpack
* `all_keys` and `shares` (a cluster client's part) have the commands on all keys, and `metadata` those for the
  metadata group
* `pause`, `waits` (WAIT) and `delays` hold clients; `deadlines` ends what waits too long
* `tries` keeps a command behind the blocked clients that its connection's last request has woken
* `sentinel_port` takes all commands of the Sentinel port
"""
