"""Bounds memory (docs/adr/0150).

The keyspace counts the data, `accounts` counts everything else, and `clients` limits what connections hold. From these
counts, `policy` decides what has to go. `eviction` carries that out: it deletes `victims`, with other nodes' help
(`pressure`) and within the `disk_budget`, or has `cold_values` drop values, which `prefetch` brings back.
`packing` has small keys rest in pages, which comes before any eviction.
`expiry` deletes keys past their deadline, and `reclaimer` returns what was freed to the system.
`meter` reads the resident size.
"""
