"""Moves data from Redis, and back.

* `rdb_import`, `export`, `definitions`: import and export of RDB files, with search indexes
* `follow`, `replica_feed`, `verify`: take over a running Redis as its replica, and compare the copy
* `takeover`, `scope`, `source_keys`: the record in the target, and which of its keys are the source's
* `append_only`: reads append-only files
* `replay`, `logged_forms`, `held_deadlines`, `libraries`, `indexes`: apply a Redis's history to a server
* `private_server`: where a first start or an import replays them
"""
