"""The state of client connections, which every stage reads.

`session` is one connection, and at the same time its `request` in flight. `clients` is the table of all.
`caller` is on whose behalf a request runs. `backlog` is the input that waits behind it.
`caching` is one session's tracking state, and `used_shards` where its requests have gone.
"""
