"""Speculative two-phase commit.

`coordinator` exchanges `messages` with each shard's `two_phase`. `resolution` decides without a coordinator.
"""
