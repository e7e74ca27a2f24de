"""One node: drives its consensus groups, its disk and its connections to the other nodes.

`node` starts and ticks everything, by its `settings`, after the `start_checks`. `shards` drives the participants and
the coordinator. Beside these: `tickets` (of requests), `sessions` (reports closed ones to the shards), `full_disk`,
`reports` (log lines for operators), and `jobs`, the scheduler of all background work.

* `group`: one replica of one consensus group
* `directory`: slot → shard → leader, and changes of that
* `watermark`: how current this node's replicas are
* `state`: checkpoints, snapshots and backups
* `membership`: the nodes of the cluster
* `identity`: the cluster's id, and each member's data directory
* `balancer`: runs the planner, which moves replicas and leaders
* `verify`: replicas compare their data
* `net`: connections and messages between nodes
"""
