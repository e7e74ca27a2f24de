"""Access control lists.

`control` holds the users and checks commands, also for the keys that they leave `unnamed`. `log` is ACL LOG.
`audit` decides what the audit log records, and `audit_file` writes it.
"""
