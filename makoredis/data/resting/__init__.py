"""Small keys at rest, packed into pages (docs/adr/0282).

A key is either *awake*, as Python objects in its slot's dict, or *rests* as a record in a page; never both. Only
`Database` knows which. Pages differ between replicas. Blocks store them as they are (`makoredis.data.blocks`).

Reading order: `page` → `table` → `compression` → `records` → `sums` → `fragments` → `review` → `keys`.
"""
