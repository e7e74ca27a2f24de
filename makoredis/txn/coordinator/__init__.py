"""The node that drives a transaction over several shards.

* `coordinator` has the table of (phase, message), and the handlers
* `attempt` is its state per transaction: the plan, and what a retry resets
* `ways` chooses how the shards are asked, `liveness` knows which are silent or late, and `timeouts` how long to wait
"""
