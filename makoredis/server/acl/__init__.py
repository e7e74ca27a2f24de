"""Access control lists.

`control` holds the users and checks commands. A `user` has one or more sets of permissions (`selector`), which are
matched against a command's `categories`, its `arguments` and the keys that it leaves `unnamed`. `log` is ACL LOG.
"""
