"""The state of clients, which every stage reads. A field is assigned only by its own module (docs/adr/0108).

A `session` is a `client`, which commands see, with a `connection`, a `client_request` and a `wait`.
`clients` is the table of all sessions, and closes them.

`request` is what a leader runs, `steps` its commands, and `caller` on whose behalf they run.
`backlog` is the waiting input, and `unsent` the output.
`modes` and `caching` have the optional parts of a client, and `used_shards` where its requests have gone.
"""
