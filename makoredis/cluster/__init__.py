"""One node: drives its consensus groups, its disk and its connections to the other nodes.

`node` builds and ticks everything, by its `settings`, and `inbox` hands each arriving message to its receiver. `jobs`
is the scheduler of all background work. Each folder imports only those below it.

* `changes`: changes that an operator makes to a running node, such as a recovery
* `verify`: replicas compare their data
* `balancer`: runs the planner, which moves replicas and leaders
* `identity`: the cluster's id, its feature level, and each member's data directory
* `membership`: adds and removes nodes and shards
* `hosting`: opens and removes this node's replicas
* `checkpoints`: checkpoints, snapshots and backups
* `transactions`: drives the shards' leaders and the coordinator, and exchanges watermarks
* `directory`: slot → shard → leader, and slot migrations
* `sending`: batches the messages that leave
* `group`: one replica of one consensus group
* `stored`: reads a replica's checkpoint
* `net`: connections and messages between nodes
* `log`: writes a replica's log
* `topology`: the records of members and shards
"""
