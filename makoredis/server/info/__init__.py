"""What the server reports.

`node_state` reads the consensus groups for all reports.
INFO: `sections`, `cluster`, `shards`, `section_text`. MAKO STATUS: `placement`, `versions`. CLIENT LIST: `client_info`.
The `census` counts what clients hold, and `causes` tells LATENCY what has held them up.
"""
