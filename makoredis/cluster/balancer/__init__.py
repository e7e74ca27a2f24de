"""Runs the planner (`makoredis.placement`) on the live cluster.

`reporter` describes the groups that this node leads, with their `sizes`. `driver` collects these reports at the
metadata leader, and records the planner's steps in the placement. A node reports its `damage`, and `repairs`
replaces its replicas.
"""
