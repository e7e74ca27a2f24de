"""Moves the clients of a Redis to the target of `makoredis follow`. `makoredis.copying.to_redis` moves them back.

* `steps`: stops the old master's writes and sends its clients away, or lets it go on
* `to_makoredis`: the two sides of a takeover
* `destination`: the address that the clients get
* `redis_role`: demotes and promotes a Redis
* `guard`: ends a cut-over whose tool was killed
* `sentinels`: finds the master, holds failovers, and announces the new one
* `users`: copies and compares the logins
* `parameters`: the settings that applications depend on
"""
