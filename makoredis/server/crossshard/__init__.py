"""Jobs on values of several shards, at their coordinator.

`combining` fetches the values under locks and runs the commands in a `workspace`, whose databases are `parts`.
`delta_fetch` avoids sending large values, and `escalation` locks whole shards. A transaction is a bundle of jobs:
`group_commit` chooses those that share one, and `solo` admits those that have their own.
"""
