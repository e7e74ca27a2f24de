"""The state of the node that stages consult.

`conditions` refuse requests, and `oversize` those that are too large for the log. `monitors` is MONITOR. `topology` is
the cluster as clients are shown it. `outage` has the errors for shards without a leader, and `standby` those of
a cluster that follows another. `reply_limit` bounds the replies of one turn.
`takeovers` has the records of unfinished restores, imports and moves from Redis.
`lineage` has the ids under which copies know the cluster.
`peer_leases` decides how long the clients of a silent node count.
"""
