"""What a process exchanges with its peers before it can open its node.

* `calls`: the transport for that
* `old_level`: a member below the previous release's feature level waits for the others to be upgraded
"""
