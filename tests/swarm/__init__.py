"""The random test: a seed draws a few rows from each table, and one oracle judges the run (tests/README.md).

* The tables are `commands`, `settings`, `forced`, `actions`, `copies`, `faults`, `placement` and `recovery`; the last
  five hold `events`. `plan` draws from them.
* `run` alternates between storms and rests, and a short seed has one `chase`. `clients`, `listeners`, `crowd`,
  `queues`, `subscribers`, `leases` and `census` send requests on a `connection`, at the pace of `load`.
  At a rest, `tours` send the whole grammar.
* The oracle is `model` with `contents` and `replies`, `history`, `appends` and `excuses`. `referee` holds the model
  against Redis. `levels`, `quorums`, `remains` and `strangers` look into simulated nodes.
* A `driver` is `simulated` with `tasks`, or `real` with `machine`.
* `hunt` runs many seeds and shrinks failures. `known_faults` puts old faults back.
"""
