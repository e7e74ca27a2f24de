"""Bounds memory.

`meter` measures it. `eviction` keeps it below `maxmemory` by deleting `victims`, with other nodes' help
(`pressure`). `expiry` deletes keys past their deadline, and `reclaimer` returns what was freed to the system.
"""
