"""The users of the access control lists.

A `user` has one or more sets of permissions (`selector`), which are matched against a command's `categories` and
`arguments`. `node_login` is the login by the cluster's secret.
"""
