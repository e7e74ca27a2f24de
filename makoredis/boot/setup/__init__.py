"""Finds out what a node runs with, and what its start will do.

* `decision`: the outcome of a start, given the directory and the options
* `member`, `settings`, `data_path`: the node's identity, its settings and its directory
* `first_start`: loads the files of a Redis that the node replaces
"""
