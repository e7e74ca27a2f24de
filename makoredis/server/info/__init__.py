"""What the server measures and reports.

* INFO: `sections`, `cluster`, `shards`; MAKO STATUS: `placement`; CLIENT LIST: `client_info`
* counters: `stats`, `rates`, `latencies` (histograms)
* slow commands: `slowlog`, `latency` (spikes), `redaction` (passwords)
"""
