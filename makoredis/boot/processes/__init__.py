"""Runs several nodes on one machine.

* `launcher`: all nodes of a configuration file
* `workers`, `worker_setup`: several nodes as one server
"""
