"""The operator's verbs. Only `command_line` and the entry points import this package.

* `ctl`: makoctl
* `init`: writes the files of a secure cluster
* `tools`: the command lines of the tools that copy data; `makoredis.copying` does their work
* `demo`, `examples`: run a temporary cluster, and print an example configuration
* `options`: the options that several command lines share
"""
