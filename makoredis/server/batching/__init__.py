"""The path of most commands on keys in the sharded engine: requests, batches, and their execution at a leader.

    commands ─▶ batcher ─┬─ one shard ──────▶ leader ─▶ execute ─▶ gate ─▶ result
                         └─ several shards ─▶ multi_shard (two-phase commit) ─▶ result

Read `request`, `batcher`, `leader`, `execute`, `waiters` and `multi_shard`, in this order. What does not fit into a
batch becomes a job of `makoredis.server.shards.router`. Why: docs/adr/0043.
"""
