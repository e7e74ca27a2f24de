"""The change feed over all shards, and Redis as a replica (docs/change-feed.md, docs/adr/0128).

* `feed` follows the logs with the archiver's `follower`, and has the snapshot
* `timeline` puts their transactions in order, and knows the `position` behind each
* `translation` makes Redis commands of a transaction's effects, with `core_types` and `module_types`
* `replicas` speaks PSYNC; `replica_forms`, `replica_versions` has what it sends, and what a version of Redis can take
* `replica_check` waits for a replica, and checks its copy
* `printing` has the output of `makoctl changes`
"""
