"""A node's HTTP port: metrics, health checks, the console and the HTTP API (docs/http.md).

* `listener` accepts connections, which `tasks` runs on the node's loop, and `protocol` reads and writes them.
* `pages` has the read-only routes; `metrics` is one of them, and `readiness` decides another.
* `api` turns requests into Redis commands of a `session`, after `guard` has checked where they come from.
* The console: on every node the `recorder` keeps samples and `events`, which it reads with `probe`. A `survey` gathers
  the nodes' `reports`; `overview` judges them, also for `/health`, the metrics and MAKO HEALTH, with `advice`;
  `history` merges them, and `static/` shows the result. The recorder also sends the `pings`.
* `redaction` removes the names of keys from what needs no login.
"""
