"""TPC-C (revision 5.11) without terminals and think times, as Mako runs it. Each transaction is one Lua script.

`schema` has the keys and the initial rows, `workload` draws the transactions, and `consistency` checks the result.
"""
