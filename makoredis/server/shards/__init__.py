"""Commands of clients where there are several shards (docs/architecture.md).

`operations` (what a shard is asked to do) → `performing` (how it does that) → `keys` (what a request touches) → `parts`
and `scratch` (a command on values of several shards) → `requests` (what a client waits for) → `job` and `router` (from
a request to its reply) → `combining` (a job over several shards) → `borrowing` (its large values) → `bundles` (many of
them as one) → `exec` (MULTI … EXEC) → `everything` (commands on all keys) → `waiting` (blocking commands) →
`snapshot_reads` (READONLY sessions) → `libraries` and `definitions` (functions and indexes). Most requests
go through `makoredis.server.batching` instead.
"""
