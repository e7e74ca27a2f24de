"""The command lines of the tools that copy data. `makoredis.copying` does their work.

* `archive`, `feed`, `standby`: makoctl's commands for archives, the change feed and standbys
* `go_back`: `makoctl go-back`
* `rdb_tool`, `aof_import`: `makoredis import` and `export`
* `follow`: `makoredis follow`
* `key_tools`: the server options and the exit status that those three commands share
"""
