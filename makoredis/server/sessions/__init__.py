"""The state of client connections, which every stage reads.

`session` is one connection, and `clients` the table of all. `caching` is one session's tracking state.
"""
