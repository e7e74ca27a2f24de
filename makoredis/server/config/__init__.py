"""Redis's parameters.

`parameters` is their table, and `config` the typed view that stages read. `places` says where to listen.
`search_names` has FT.CONFIG's names of parameters.
`persistence` applies CONFIG SET to the disk.
`config_file` and `redis_conf` read and rewrite files, which `read_back` checks.
`directives` are accepted there without being parameters.
`sentinel` checks the parameters of the Sentinel port.
"""
