"""Looking at nodes and starting them, also those that have lost their data (`repair`) or all others (`survivor`).

A start goes from `settings` and `member` to `serving`. `joining` comes before it for a new node, and `workers` with
`worker_setup` run several nodes as one server. `lookout` looks for missing members at client ports.
"""
