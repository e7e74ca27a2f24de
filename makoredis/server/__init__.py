"""Serves clients: from the bytes of a connection to a reply (docs/internals/architecture.md).

A folder imports only from those below it. `server` builds the stages and connects them.

* `commands`: handlers of the commands on the connection and the server
* `info`, `transfer`, `memory`: reports, keys that leave the cluster, eviction and expiry
* `net`: connections and the event loop
* `request`: admission, routing, retries and the reply
* `crossshard`: the scheduler of requests over several shards
* `execute`: the loop that runs commands, and a leader's side of a request
* `scripts`: the server's side of Lua
* `settings`, `notify`, `acl`: what all nodes share, pushes to clients, permissions
* `state`, `sessions`, `config`, `users`, `lookup`, `stats`, `turn`: what every stage may read
"""
