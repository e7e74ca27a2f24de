"""From a parsed command to its way through the shards.

* `dispatch` admits a command, and `handlers` calls its handler outside a batch
* `reach` and `keys` say what it touches; `router` chooses its way, and `in_flight` tracks and retries it
* `accounts` counts it; `constants` are shared by all stages
* refusals: `outage` (no leader), `oversize` (too large for the log)
* delays: `pause`, `long_requests` (large values go to the followers first), `waits` (WAIT), `recovery` (functions
  and indexes after a restart)
"""
