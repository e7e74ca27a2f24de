"""What clients are sent without a request.

`feed` delivers each final transaction, as an `announcement`, to `pubsub` and to `tracking`. `caching` is one session's
tracking state, and `interests` are the other nodes' subscriptions. `monitors` is MONITOR; `switches` sends Sentinel's
failover event.
"""
