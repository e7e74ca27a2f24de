"""What clients are sent without a request.

`stream` merges the final changes of all shards, from local replicas or from the `source` at a leader. `feed` delivers
them to `pubsub` and to `tracking`. `interests` are the other nodes' subscriptions.
`switches` sends Sentinel's failover event, and `sentinel_events` its others, also to the `sentinel_channels`.
"""
