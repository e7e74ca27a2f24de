"""Which cluster a node belongs to, and which data directory each member has (docs/adr/0110).

`registry` computes the metadata group's record of directories, and `driver` takes a node from an empty directory to a
member. `screening` refuses strangers and copies.
`levels` keeps the cluster's active feature level, which travels in the same handshake.
`agreement` compares the users and shared parameters in the members' files, before a founding or `finalize`.
`changed_settings` handles a restart with another election timeout or more databases.
"""
