"""A node's HTTP port: metrics, health checks, the console and the HTTP API (docs/http.md).

* `listener` accepts connections, which `tasks` runs on the node's loop, and `protocol` reads and writes them.
* `pages` has the read-only routes; `metrics` is one of them.
* `api` turns requests into Redis commands of a `session`, after `guard` has checked where they come from.
* The console: `cluster_view` keeps what `makoredis.health` gathers, `history` merges it, and `static/` shows it.
"""
