"""Replaces a node's damaged tables from other replicas. `boot.offline.salvage` is for a node that has the only one.

* `self_repair`: the node fetches its data again
* `waiting`: reports the damage while the store cannot be opened
"""
