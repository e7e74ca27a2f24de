"""One replica of one consensus group.

* `replica` adds the leader's or follower's state machine to a log.
* `quiescence` watches idle groups, and `full_disk` gives leaderships away when the disk cannot take writes.
* `fast_path` keeps a voter's pool of requests, and recovers them for a new leader.
* `succession` keeps a new leader's timestamps in real time while the cluster is archived.
"""
