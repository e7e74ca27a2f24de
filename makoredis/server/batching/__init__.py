"""The path of most commands on keys: requests, batches, and their execution at a leader.

    commands ─▶ batcher ─┬─ one shard ──────▶ leader ─▶ execute ─▶ gate ─▶ result
                         └─ several shards ─▶ multi_shard (two-phase commit) ─▶ result

Read `request`, `batcher`, `leader`, `execute`, `multi_shard`, and for blocking commands `waiting` and `waiters`. What
does not fit into a batch becomes a job (`makoredis.server.jobs`). Why: docs/adr/0043.
`fast_path` brings the result of a `replayable` request forward (docs/adr/0106).
"""
