"""The fast path: a write is acknowledged after one round trip, before its entry is committed (pure).

It follows Jetpack and CURP (Park and Ousterhout, NSDI '19). The client's node sends a request to the leader, which
executes and logs it as usual, and to the other voters. Each keeps it in a `pool` on its disk. The reply leaves when a
fast `quorum` has it. A new leader's `recovery` finds such requests and executes those that its log lacks. `adaptive`
measures whether all this pays.

protocol.md has the argument. The drivers are `cluster/group/fast_path.py` and `server/request/fast_path.py`.
"""
