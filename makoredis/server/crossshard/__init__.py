"""Requests over several shards, at their coordinator (docs/adr/0108, 0122).

    request ─▶ scheduler ─▶ contention ─▶ window ─▶ group commit ─┬─ at_shards: the commands go to the leaders
                                                                  └─ fetching:  the values come here

The `scheduler` begins and ends every transaction. A request is a `member` of a group commit. `contention` decides
which requests share one, `rounds` when the next ones are due, and `window` how many are in flight.

`home_last` takes the place of all that for a request that has come to the leader of its hottest key. It is a guest of
a `loan` there, and `home_run` runs it on the lent keys and the `home_keys`, unless its
`loan_exposure` would hold up the other guests.

`at_shards` divides commands among their leaders. `fetching` runs commands in a `workspace`, whose databases are
`parts`. `delta_fetch` avoids sending large values, and `escalation` locks whole shards.
"""
