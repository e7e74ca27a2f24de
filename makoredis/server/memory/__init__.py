"""Bounds memory.

`meter` measures it (without late `imports`), `accounts` divides it, and `clients` limits what connections hold.
`eviction` keeps the data below `maxmemory` by deleting `victims`, with other nodes' help (`pressure`), and within the
`disk_budget`. Before that, `cold_values` drops values that are on disk, and `prefetch` brings them back.
`expiry` deletes keys past their deadline, and `reclaimer` returns what was freed to the system.
"""
