"""What the tools share.

* `wire`, `tls_options`: a connection to a running server
* `parser`, `arguments`: a command line, and the durations, sizes, times and places on it
* `new_file`: replaces a file only with a complete one
* `spool`: lists in a temporary file
* `progress`: a progress bar
"""
