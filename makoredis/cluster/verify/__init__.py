"""Replicas compare their data with each other, and with what a restart would load (docs/adr/0143).

* `driver` starts comparisons, on request and by the clock, and acts on what they find
* `comparison` is the leader's side: it goes over a shard's keys in batches
* `responder` is each replica's side, with `stored` for its checkpoint and log
* `listing` enumerates keys from a cursor
"""
