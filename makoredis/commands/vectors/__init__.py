"""Commands on vector sets.

`arguments` → `sets` (elements, and the whole) → `filter` (expressions on attributes) → `similarity` (VSIM).
`dumps` is their part of DUMP.
"""
