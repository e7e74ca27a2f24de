"""A node's HTTP port: metrics, health checks, the console and the HTTP API (docs/http.md).

* `listener` accepts connections in a thread of its own, and `protocol` reads and writes them.
* `bridge` is the only way from that thread to the node.
* `pages` has the read-only routes; `metrics` is one of them.
* `api` turns requests into Redis commands of a `session`, after `guard` has checked where they come from.
"""
