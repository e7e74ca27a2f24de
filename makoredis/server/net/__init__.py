"""Client connections.

`reactor` runs the turn: it reads, parses and sends. A connection arrives at `listeners`, is taken by `acceptor`, and
may be refused by `admission`. `hooks` apply CONFIG SET to the listeners and the node.
`peer_guard` says who may use a peer port that has no secret. `stop` ends the node and its connections in order.
"""
