"""What an index keeps of texts: their words, and which documents have these.

`entries` (what a word is found by) → `vocabulary`, `texts`, `column` (what an index keeps of them) → `counts` (how
often documents have a word). `metaphone` says how a word sounds.
"""
