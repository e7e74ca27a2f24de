"""The connection that the tools use to reach a server.

* `wire`: one connection, with requests in batches
* `cluster`: the client that reconnects, which errors are temporary, and retries
* `node_client`: makoctl's requests on that client, with notices and exit statuses
* `profile`: a cluster's addresses and login, from a file or the environment
* `seeds`: which of several nodes a tool begins at
* `info`: the fields of INFO
* `slot_plan`: the moves that spread slots evenly
* `progress`: a progress bar, and sizes for people
"""
