"""Connections and messages between nodes.

* `transport` dials, `inbound` accepts; `names` resolves hosts, `clocks` refuses a peer whose clock is far ahead
* `proof`: how both ends show that they know the secret
* the records: `messages`, `batch_messages`, `feed_messages`, `verify_messages`
* large messages: `chunked_stream`; `long_work` times them, and the peers' long commands
* `keepalives` and `watcher` tell the peers that a node is working while its loop is silent
"""
