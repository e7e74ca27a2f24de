"""Writes a replica's log.

* `log_owner` performs what the consensus core asks for.
* All logs of a turn are one write (`batched_disk`), after a `commit_delay`.
* `distance`, `log_size` and `synced_index` measure a log.
* A `budget` bounds the memory of a node's logs, and a `hold` keeps a log for an archiver.
"""
