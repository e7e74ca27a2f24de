"""A shard's replicated state.

* `replica` applies the log, around `stragglers` if it must.
* A `checkpoint` is `rows`, and for large collections a `journal`. `samples` takes keys at given timestamps.
* `dedup_table` has the replies to requests that may be sent again.
* `write_times` has when each key was last written, for WATCH; `definition_times` is for functions and indexes.
"""
