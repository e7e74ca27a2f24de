"""A cluster that follows another one (docs/standby.md, docs/adr/0140).

* `connection` reaches the standby through any of its nodes, and sets its mark
* `writer` applies the feed's changes, each exactly once, together with their position
* `copying` loads the source's snapshot, and compares with a later one
* `promotion` ends the role
* `following` is `makoredis follow` with a makoredis as its source
"""
