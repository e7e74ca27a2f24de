"""What clients are sent without a request.

`stream` merges the final changes of all shards, from local replicas or from the `source` at a leader. `feed` delivers
them to `pubsub` and to `tracking`. `caching` is one session's tracking state, and `interests` are the other nodes'
subscriptions. `monitors` is MONITOR; `switches` sends Sentinel's failover event.
"""
