"""The life of a process, from its options to a node that serves. Each folder imports only those below it.

* `processes`: several nodes on one machine
* `damage`: a node replaces its damaged tables from other replicas
* `join`: a new or emptied node becomes a member
* `start`: runs one node
* `offline`: changes the store of a stopped node
* `setup`: what a node runs with, and what its start will do
* `ping`: a container's health check
"""
