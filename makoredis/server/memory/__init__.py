"""Bounds memory.

`meter` measures it. `eviction` keeps it below `maxmemory` by deleting `victims`, `expiry` deletes keys past their
deadline, and `reclaimer` returns what was freed to the system.
"""
