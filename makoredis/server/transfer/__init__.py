"""Keys that leave in Redis's formats.

`saves` writes `dump.rdb`, which `redis_files` keeps track of. `full_copy` is SYNC, and `migration` is MIGRATE.
"""
