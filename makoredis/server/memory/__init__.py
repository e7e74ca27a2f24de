"""Bounds memory.

`meter` measures it. `eviction` keeps it below `maxmemory` by deleting `victims`, with other nodes' help
(`pressure`). Before that, `cold_values` drops values that are on disk, and `prefetch` brings them back.
`expiry` deletes keys past their deadline, and `reclaimer` returns what was freed to the system.
"""
