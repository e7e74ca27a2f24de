"""The nodes of the cluster.

`members` computes configurations, and `driver` takes the groups there. `connectivity` moves leaders off a cut link,
and off a node that `slowness` finds slow.
`joining` adds a node that asks for it, and `growth` lets a standalone node accept one.
"""
