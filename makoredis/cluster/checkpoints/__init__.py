"""Copies of a replica's state: they bound its log.

* writing: `checkpointer`, `capture`, `block_capture`, `row_capture`, `cleaner`, within the budget and a share of
  the queue (`job_writes`), and in a granted `room` on the disk; `keepers` runs all of a node as jobs
* keeping the log for archivers: `log_retention`, `log_files`
* `definitions` is what clients see of the metadata group
* sending and receiving: `snapshots`, `snapshot_stream`, and a `backup` of `frozen_shards`, in `frames`
"""
