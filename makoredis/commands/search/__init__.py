"""Search (`FT.…`) over hashes and JSON documents; the indexes themselves and the query language are `makoredis.search`.

`catalog` (which indexes there are) → `documents` (what an index takes of a value), `validity` (until when) → `engine`
(all indexes of a keyspace, kept up with its changes) → `questions` (commands that ask an index) → the commands.
FT.SEARCH is made of `request` (its words) → `meaning` (what is sought) → `ranking` (in which order), `returning` and
`highlighting` (what is shown of a document) → `hits` → `searching`; FT.AGGREGATE of `aggregate_request` → `rows` (what
is read of documents) → `results` (how rows are shown), `cursors`, `windows` (over cold values) → `aggregating`.
FT.HYBRID is both at once: `hybrid_request` → `hybrid`.

Indexes are made by `definitions` (over `words`, `definition_arguments`); `information` tells what they are made of.

An index is no part of the state, its definition is: every node makes the index of the keys that it has. A query sees
exactly what any other command of its transaction would.
"""
