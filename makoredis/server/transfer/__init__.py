"""Keys that leave the cluster.

`saves` writes `dump.rdb`, with a `cold_feed`, and `redis_files` keeps track of it. `full_copy` is SYNC. Both use
`rdb_file`. `migration` is MIGRATE; it and SYNC run in a `client_thread`. `backups` collects the parts of a backup
from the nodes or a `memory_copy`, and `archives` serves continuous backup. `standby` is for a cluster that follows
another, and `standby_position` names the key that says how far it is.
"""
