"""`makoctl go-back`: a Redis takes a cluster's data and clients, by the steps of `makoredis.copying.cutover`.

* `way_back`: the order of the steps, and what a repeated command does
* `old_cluster`: the side that stops taking writes, and its record of the way back
* `new_redis`: the side that becomes a replica, and then the master
"""
