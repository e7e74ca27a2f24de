"""What the server reports.

INFO: `sections`, `cluster`, `shards`. MAKO STATUS: `placement`. CLIENT LIST: `client_info`.
"""
