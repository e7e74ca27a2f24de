"""Redis's parameters.

`parameters` is their table, and `config` the typed view that stages read. `hooks` and `persistence` apply CONFIG SET.
`config_file` and `redis_conf` read and rewrite files; `directives` are accepted there without being parameters.
"""
