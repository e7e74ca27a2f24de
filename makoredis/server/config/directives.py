"""Directives of Redis 2.8 to 8.12 and of Valkey that are no parameters here: CONFIG does not know them, a file may."""

SYNONYMS = {
    "commandlog-execution-slower-than": "slowlog-log-slower-than",
    "commandlog-slow-execution-max-len": "slowlog-max-len",
    "primaryauth": "masterauth",
    "primaryuser": "masteruser",
}
"""Valkey's names of parameters."""

_PASSED_OVER = """
    gopher-enabled list-max-ziplist-entries list-max-ziplist-value lua-replicate-commands
    aof-load-broken aof-load-broken-max-size

    backup-sealed-ttl backupdirname bitmap-default-roaring cluster-bus-port-protected-mode config-rewrite-source-aware
    hash-max-template-entries hash-min-template-entries hash-rdb-load-max-template-entries
    hash-rdb-load-min-template-entries hash-rdb-load-template-disassembly-threshold io-threads-client-types
    off-cpu-tracking repl-compression repl-compression-max-latency stream-stats

    active-defrag-cycle-us cluster-announce-client-ipv4 cluster-announce-client-ipv6
    cluster-announce-client-port cluster-announce-client-tls-port cluster-blacklist-ttl cluster-config-save-behavior
    cluster-databases cluster-manual-failover-timeout cluster-slot-migration-log-max-len commandlog-large-reply-max-len
    commandlog-large-request-max-len commandlog-reply-larger-than commandlog-request-larger-than debug-context
    dual-channel-replication-enabled enable-debug-assert events-per-io-thread extended-redis-compatibility hash-seed
    import-mode log-format log-timestamp-format mptcp rdb-version-check rdma-bind
    rdma-completion-vector rdma-port rdma-rx-size repl-mptcp slot-migration-max-failover-repl-bytes
    tls-auto-reload-interval unixsocketgroup
    cluster-message-gossip-perc cluster-replica-priority forkless-infrastructure-enabled forkless-policy
    hotkeys-sampling-percentage hotkeys-top-k hotkeys-window-seconds io-threads-always-active maxmemory-scripts
    min-io-threads-avoid-copy-reply min-string-size-avoid-copy-reply min-string-size-avoid-copy-reply-threaded
    priority-preemptive-poll-interval-us repl-throttling-enabled
"""
PASSED_OVER = frozenset(_PASSED_OVER.split())
"""Without effect: those that Redis has dropped or added since 8.8, and Valkey's. Their values are not checked.

Those that restrict TLS or name a file to load are not among them, because ignoring them would not be safe.
"""

MODULE_PREFIXES = ("search-", "ts-")
"""Parameters of Redis 8's bundled modules; those that are not known here are passed over too."""

BUILT_IN_MODULES = frozenset(("redisbloom.so", "redisearch.so", "redistimeseries.so", "rejson.so"))
"""Redis 8's packages load these in their redis.conf. Their commands are part of makoredis."""
