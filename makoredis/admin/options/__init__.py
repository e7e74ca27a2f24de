"""The options that several command lines share.

* `connection_options`: which server a tool connects to, and as which user
* `tls_options`: the TLS options of redis-cli
* `arguments`: durations, sizes, times and places
"""
