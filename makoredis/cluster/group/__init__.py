"""One replica of one consensus group.

`log_owner` performs what the consensus core asks for, and `replica` adds the leader's or follower's state machine.
`loader` and `local_replicas` make them, and `replay` applies their logs at a start, up to the `replay_marks`.
All logs of a turn are one write (`batched_disk`), after a `commit_delay`.
`distance`, `log_size` and `synced_index` measure a log; `quiescence` watches idle groups.
`fast_path` keeps a voter's pool of requests, and recovers them for a new leader.
`succession` keeps a new leader's timestamps in real time while the cluster is archived.
"""
