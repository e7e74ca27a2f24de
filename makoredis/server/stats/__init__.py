"""What the server measures.

* `counters`, `rates`, `latencies` (histograms)
* slow commands: `slowlog`, `latency` (spikes), `redaction` (passwords)
"""
