"""Clients: connections, dispatch, blocking, pub/sub, ACL, limits.

Reading order: `reactor` (the turn) → `session` (one connection) → `dispatch` (from a request to its reply) → `routes`
(which command is answered where) → `commands/` (those on the connection and the server). Beside these, by what they are
about:

* requests that come together: `series`, `equal_requests`, `pipelines`; with several shards `batching/`
* other nodes: `forwarding` (asks the leader), `proxies` (is asked), `request`, `joint_forwards`, `divided`; `shards/`;
  `witness` (what one without data refuses), `outage` (errors while no leader answers)
* who gets in: `listeners`, `doors`, `admission`; `acl`, `acl_user`, `acl_selector`, `acl_arguments`, `acl_categories`,
  `acl_log`, `acl_unnamed`
* who waits: `blocking`, `watches`, `waits`, `pause`, `unblocking`, `long_requests`
* what clients are told unasked: `feed`, `pubsub`, `interests`, `tracking`, `monitors`, `switches`
* scripts: `scripting`; search: `indexing`; copies of keys: `migration`, `full_copy`
* memory and time: `memory`, `eviction`, `victims`, `reclaimer`, `expiry`, `timer`; what the log does not take:
  `oversize`
* parameters: `parameters`, `config`, `config_file`, `redis_conf`, `directives`
* Redis's persistence: `persistence` (its parameters), `saves` (BGSAVE, `dump.rdb`), `redis_files`
* what is measured: `info`, `info_cluster`, `info_shards`, `client_info`, `stats`, `rates`, `latencies`, `latency`,
  `slowlog`, `redaction`

* what the stages share: `clock`, `clients`, `conditions`, `handlers`, `reach`, `caching`, `topology`, `config_hooks`,
  `announcement`

`server` ties them together.
"""
