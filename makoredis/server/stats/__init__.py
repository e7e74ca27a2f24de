"""What the server measures.

* `counters`, `rates`
* slow commands: `slowlog`, `latency` (spikes), `redaction` (passwords)
"""
