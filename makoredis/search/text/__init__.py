"""Texts: how they become words, and which documents have these.

`words` (from a text to its words) → `entries` (what a word is found by) → `vocabulary`, `texts`, `column` (what an
index keeps of them) → `counts` (how often documents have a word) → `matching` (which documents have which
words, `closeness` for those next to each other).

`fragments` shows where a text has a query's words;
`spelling` finds what a word was meant to be; `metaphone` how it sounds.
"""
