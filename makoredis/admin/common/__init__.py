"""What the tools share.

* `wire`, `tls_options`: a connection to a running server
* `cluster`: the client that reconnects, which errors pass, and retries
* `client`: makoctl's commands on that client, with notices and exit statuses
* `connection_options`: which server, and as whom, on a command line
* `profile`: the same in a file, or in the environment
* `seeds`: which of several nodes a tool begins at
* `arguments`: the durations, sizes, times and places on a command line
* `protection`: whether a copy's target needs a login
* `new_file`: replaces a file only with a complete one
* `spool`: lists in a temporary file
* `progress`: a progress bar
"""
