"""Reads backups, and writes keys into a running cluster for `restore`, `import` and `follow` (docs/adr/0022).

A load reads its keys twice. The first pass proves that the target will take them, and only the second changes it.

* `target`: the connection, and ways to try a command without executing it
* `bulk`, `requests`: the commands that create many small keys, or one other key
* `rdb_batches`: the keys of an RDB file, a few at a time
* `sizes`, `capacity`: what the keys will take, and whether the nodes have it
* `load`: the two passes
* `evictions`: notices that the target has evicted keys of the copy
* `download`: fetches a backup from a node
* `backup_file`, `replay`: a backup's keys, a few at a time; `to_rdb` converts them for `export` and SYNC
* `copy_mark`, `takeover_records`: the target's list of unfinished loads and takeovers from Redis
* `selection`, `settings`, `restore`: what a restore adds to a load
"""
