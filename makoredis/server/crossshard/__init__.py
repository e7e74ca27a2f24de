"""Jobs on values of several shards, at their coordinator.

`combining` fetches the values under locks and runs the commands in a `workspace`, whose databases are `parts`.
`delta_fetch` avoids sending large values, and `escalation` locks whole shards. Jobs share a transaction by
`group_commit`, or are admitted one by one by `solo`.
"""
