"""The commands on arrays (Redis 8.8).

Read `arguments`, then `elements` (by index), `rings` (by the cursor), `aggregates` (AROP) and `grep` with `regex`.
"""
