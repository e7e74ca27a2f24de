"""Batches the messages that leave a node.

* `outbox` sends one frame to each peer in a turn, or keeps messages `held` for a follower outside the fastest quorum.
* `long_values` sends large values ahead of their requests.
"""
