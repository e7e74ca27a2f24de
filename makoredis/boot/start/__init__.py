"""Runs one node.

* `serving`: opens the node and serves; `loading` answers clients until then
* `process`, `collector`: the process's log, pid file and garbage collector
* `old_level`: a member below the previous release's feature level waits for the others to be upgraded
* `log_starts`: a member with a long log hears from the leaders whether snapshots will replace it
* `peer_calls`: the transport of a process that must reach its peers before it can open its node
* `check_config`: prints the configuration instead of starting
"""
