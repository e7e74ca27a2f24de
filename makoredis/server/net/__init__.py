"""Client connections.

`reactor` runs the turn: it reads, parses and sends. `session` is one connection's state, and `clients` the table of
all. A connection arrives at `listeners`, is taken by `acceptor`, and may be refused by `admission`.
"""
