"""The disk: the log of all shards in one synced batch per turn, and checkpoints of their state.

Reading order: `layout` (what is on the disk) → `engine` (LevelDB behind an interface) → `log`, `state`, `pages` (which
rows to write) → `disk` (the thread that writes them) → `directory`, `synced`, `store` (opening what is there, and
refusing what is damaged) → `space`, `file_sizes` (a full disk), `bad_sectors`, `tables` and `salvage*` (a damaged one).
`separating_engine` keeps long values out of LevelDB, in `value_files`, which `value_collector` deletes.
`without_ranges` spares a running node the scans that it does not need, and `searches` runs the long ones in a thread.
`replaced_tables` shortens the pause of writes while LevelDB deletes the tables that a view has kept.
`compaction_guard` keeps a full disk from crashing LevelDB. Workers reserve space in a `shared_account`.
"""
