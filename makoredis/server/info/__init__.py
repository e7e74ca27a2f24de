"""What the server reports.

INFO: `sections`, `cluster`, `shards`. MAKO STATUS: `placement`, `versions`. CLIENT LIST: `client_info`.
"""
