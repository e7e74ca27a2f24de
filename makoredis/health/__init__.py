"""Judges the cluster's health, for MAKO HEALTH, the HTTP port and the metrics (docs/adr/0113).

* `probe` reads a node's state into the records of `reports`.
* `recorder` keeps each node's last hour: samples, `events`, and the round trips that `pings` measures.
* `survey` gathers the reports of all nodes, and `slow_commands` keeps a part of them for an hour.
* `verdict` judges those reports, and `advice` has the next step for each reason.
* `readiness` judges one node.
* `redaction` removes the names of keys from a verdict, for readers without a login.
"""
