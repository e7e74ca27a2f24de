"""Users, and the parameters that all nodes share (docs/adr/0278).

`model` is the replicated value and its edits. `local` puts it into force here, and turns changes of files into edits,
`replication` exchanges it with the metadata leader, and `admission` holds the commands that need it to be current.
`propagation` brings these settings, and the functions and index definitions, to every node. It answers a change when
the leaders enforce it, by their `floors`.
`readers` removes the password from the log entries that tools fetch.
"""
