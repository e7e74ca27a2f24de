"""Copies data into and out of a running cluster. Each folder imports only those below it.

* `to_redis`: the way back, on which a Redis takes the data and the clients
* `standby`: a cluster that follows another one
* `feed`: the change feed, and Redis as a replica
* `from_redis`: imports, exports, and the takeover of a running Redis
* `cutover`: moves the clients of a Redis and its Sentinels at the end of a takeover
* `archive`: continuous backup, and restoring a moment
* `loader`: reads backups, and writes keys into a cluster
* `protection`: whether a copy's target needs a login
* `new_file`: replaces a file only with a complete one
* `spool`: lists in a temporary file
"""
