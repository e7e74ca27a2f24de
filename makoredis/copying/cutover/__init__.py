"""Moves a Redis's clients to the target of `makoredis follow`.

* `steps`: stops the Redis's writes and sends its clients away, or lets it go on
* `guard`: ends a cut-over whose tool was killed
* `sentinels`: finds the master, holds failovers, and announces the target
* `users`: copies the logins
* `parameters`: the settings that applications depend on
"""
