"""What the server measures.

* `counters`, `rates`, and the `census` of clients
* slow commands: `slowlog`, `redaction` (passwords)
* `latency` keeps spikes, and `causes` finds those that are no command's
"""
