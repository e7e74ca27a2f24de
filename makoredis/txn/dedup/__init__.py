"""Exactly-once execution: `records` in the log fill a `table` of replies, kept until their `sessions` end."""
