"""Starts a node, or several.

* `decision`: what a start does, given its directory and its options
* `settings`, `member`, `data_path`: what a node runs with, and on which directory
* `check_config`, `examples`: print a configuration
* `serving`: runs one node, with `loading` before it serves
* `process`, `collector`: the process's log, pid file and garbage collector
* `first_start`: loads the files of a Redis that the node replaces
* `joining`, `lookout`: a new node gets its id from a member; members look for missing ones
* `repair`, `survivor`: a node that has lost its data, or all other nodes
* `launcher`, `demo`: all nodes of a file, or a temporary cluster, on this machine
* `workers`, `worker_setup`: several nodes as one server
"""
