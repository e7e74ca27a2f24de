"""A shard's replicated state.

`replica` applies the log, around `stragglers` if it must, and `follower` makes one snapshot of all shards. A
`checkpoint` is `rows`, and for large collections a `journal`. `samples` takes keys at given timestamps.
"""
