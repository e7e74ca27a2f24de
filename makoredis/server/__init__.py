"""Serves clients: from the bytes of a connection to a reply (docs/architecture.md).

`server` builds the stages and lists their order. All of them may use `turn`, `lookup` and `state`.

The folders, in the order of a request:

* `net`: connections, sessions and the event loop
* `request`: admission, the router and the in-flight table
* `batching`: the batches that carry most commands, and their execution at a leader
* `jobs`: the commands that fit no batch; `crossshard` runs those on values of several shards
* `scripts`: the server's side of Lua
* `commands`: handlers of the commands on the connection and the server

Beside that path: `sessions`, `stats`, `users`, `acl`, `notify`, `config`, `settings`, `memory`, `transfer` and `info`.
"""
