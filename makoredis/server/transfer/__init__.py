"""Keys that leave the cluster.

`saves` writes `dump.rdb`, which `redis_files` keeps track of. `full_copy` is SYNC, with `large_values`, and
`migration` is MIGRATE; each runs in a `client_thread`. `backups` collects the parts of a backup from the nodes, and
`archives` serves continuous backup.
"""
