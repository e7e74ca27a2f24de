"""Exactly-once execution: `records` in the log hold the replies, which are kept until their `sessions` end."""
