"""Search: indexes over documents, the query language, and aggregations. Nothing here knows of keys' values or commands.

`definition` (what an index covers) → `columns` (what it keeps of one attribute), `text` (the same of texts), `shapes`
(of GEOSHAPE), `key_order` (what breaks ties) → `index`.
`query` (a tree of `nodes`, and its `parser`) → `matching` (which documents) → `scoring` (in which order).
`aggregation` (rows, expressions, reducers). `rdb` (definitions as Redis's files have them).

What needs numpy says so in its docstring, and is imported by those who have an index, not at the start.
"""
