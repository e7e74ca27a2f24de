"""What the server measures.

* `counters`, `rates`, `lookups`
* slow commands: `slowlog`, `latency` (spikes), `redaction` (passwords)
"""
