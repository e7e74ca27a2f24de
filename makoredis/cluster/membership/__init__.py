"""The nodes of the cluster.

`members` computes configurations, and `driver` takes the groups there. `connectivity` moves leaders off a cut link.
"""
