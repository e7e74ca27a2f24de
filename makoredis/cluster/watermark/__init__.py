"""How current this node's replicas are.

`announcer` sends the watermarks of the shards that are led here. `freshness` and `recency` bound the snapshot's age.
`in_doubt` frees a watermark that a lost shard holds back.
`replicated` counts replicas for WAIT.
"""
