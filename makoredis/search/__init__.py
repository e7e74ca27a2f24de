"""Search: indexes over documents, the query language, and aggregations. Nothing here knows of keys' values or commands.

`definition` (what an index covers), `words` (how a text becomes words) → `query` (a tree of `nodes`, and its `parser`).
`arrays` → `text`, `shapes`, `columns` (what an index keeps of one attribute), `key_order` (what breaks ties) → `index`
→ `matching` (which documents) → `evidence`, `distances`, `scoring`, `sorting` (in which order).
`fragments` shows where a text has a query's words, and `spelling` finds what a word was meant to be.
`aggregation` (rows, expressions, reducers). `rdb` (definitions as Redis's files have them).

What needs numpy says so in its docstring, and is imported by those who have an index, not at the start.
"""
