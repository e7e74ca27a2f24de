"""Which nodes hold which shards, and the planner that decides it. Pure: no clock, socket or disk."""
