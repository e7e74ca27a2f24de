"""Stops a node in one sequence with one deadline, whatever has begun the stop (docs/adr/0216).

* `sequence` has the stages, in their order
* `transfers` moves the leaderships away
* `departure` closes each client between two of its requests
* `lingering` keeps the node's vote available to peers that may be stopping too
"""
