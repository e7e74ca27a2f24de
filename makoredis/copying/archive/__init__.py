"""Continuous backup and point-in-time restore (docs/backup.md, docs/adr/0119).

* the archive: `stores` and `s3` keep named objects, `sealing` compresses, checks and encrypts them, and `format` says
  which there are; `archive` reads and writes them
* writing: `archiver` drives `follower`, which fetches the logs from `nodes`, and `full_backups`; `pruning` has the
  rule for `--keep`
* reading: `status` and `restore`, which uses `replay`; `moments` parses and prints times, and `clock` finds their
  timestamps
* `overview` shows what a cluster knows of its archives
"""
