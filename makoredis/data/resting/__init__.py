"""Small keys at rest, packed into pages (docs/adr/0282).

A key is either *awake*, as Python objects in its slot's dict, or *rests* as a record in a page; never both. Only
`Database` knows which. Pages exist in memory only, and differ between replicas.

Reading order: `page` → `table` → `compression` → `records` → `keys`.
"""
