"""The programs around a server: starting a node, makoctl, and moving from Redis.

* `start`: from the command line to a node that serves
* `init`: writes the files of a secure cluster
* `peers`: what a process exchanges with other nodes before it opens its own
* `damage`: repairs or salvages a node whose tables are damaged
* `ctl`: makoctl's commands
* `from_redis`: `makoredis import`, `export` and `follow`
* `cutover`: moves the clients of a Redis and its Sentinels at the end of `follow`
* `web`: the HTTP API, the metrics and the console
* `archive`, `feed`, `loader`: continuous backup, the change feed, and loading data into a running cluster
* `standby`: a cluster that follows another one
* `common`: what the tools share

`makoctl` and `ping` are entry points for `python -m`.
"""
