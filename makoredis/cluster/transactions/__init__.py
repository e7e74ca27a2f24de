"""Drives the transactions of one node, and keeps its replicas' watermarks current.

* `shards` drives the shards' leaders and the coordinator; `tickets` name their requests, and `sessions` reports closed
  sessions to the shards.
* `announcer` sends the watermarks of the shards that are led here. `freshness` and `recency` bound the snapshot's age.
* `in_doubt` frees a watermark that a lost shard holds back.
* `replicated` counts replicas for WAIT.
"""
