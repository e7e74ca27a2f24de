"""Speculative two-phase commit.

`coordinator` exchanges `messages` with each shard's `two_phase`, which also decides without a coordinator.
Both use `timing`.
"""
