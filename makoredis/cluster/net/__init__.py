"""Connections and messages between nodes.

* `transport` dials, `inbound` accepts; `names` resolves hosts, `clocks` refuses a peer whose clock is far ahead
* `proof`: how both ends show that they know the secret
* `inbox` hands on what arrives, and `outbox` batches what leaves, or keeps it `held`: `messages`, `batch_messages`,
  `feed_messages`, `verify_messages`
* large messages: `chunked_stream`, `long_values`; `long_work` times them, and the peers' long commands
* `keepalives` and `watcher` tell the peers that a node is working while its loop is silent
* `own_address` is the one announced to clients
"""
