"""How current this node's replicas are.

`announcer` sends the watermarks of the shards that are led here. `freshness` and `recency` bound the snapshot's age.
`barrier` waits until it shows everything acknowledged, and `replicated` counts replicas for WAIT.
"""
