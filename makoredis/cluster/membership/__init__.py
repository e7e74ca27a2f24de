"""Adds and removes the nodes and shards of a cluster.

* `driver` takes the groups to their wanted members, and `resizing` to the wanted shards.
* `connectivity` moves leaders off a cut link, and off a node that `slowness` finds slow.
* `addresses` chooses where a member is dialled.
"""
