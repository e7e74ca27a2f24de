"""Changes the store of a stopped node.

* `salvage`: keeps what is readable of the only replica
* `survivor`: makes the node a cluster of one, after all other nodes are lost
* `removal`: takes keys out of the store
"""
