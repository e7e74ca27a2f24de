"""Writes docs/configuration.md: the file's keys, and what each of Redis's parameters means here.

    python -m tools.gen_configuration

What a key or parameter does is said here, in `FILE_KEYS`, `NODE_KEYS` and `MEANINGS`. Tests compare the names with
those that the code looks at, so that neither side can be forgotten.
"""

import sys
from dataclasses import MISSING, fields
from pathlib import Path
from typing import Any

from makoredis.base.config import EXTRA_PORT_KEYS, FileConfig, NodeConfig
from makoredis.base.ports import PORT_KEYS, PORT_KINDS
from makoredis.server.config.parameters import ALIASES, PARAMETERS, Parameter

PAGE = Path(__file__).resolve().parent.parent / "docs" / "configuration.md"

FILE_KEYS = {
    "cluster": "Name of the cluster, the same on all nodes. Nodes and data of another cluster are refused.",
    "nodes": "The nodes, by name.",
    "shards": "Number of shards. To change it on a running cluster, use `makoctl add-shard` and `makoctl "
    "remove-shard`.",
    "first_shards": "Number of shards that get slots when the cluster is created (0: all). The others start empty.",
    "replication_factor": "Voting replicas per shard. 0: every node has every shard. `makoctl set` changes this key "
    "and the next three at run time; an edit of this one counts once every member has it.",
    "dead_after_ms": "With `replication_factor`, the replicas of a node that is down this long are rebuilt elsewhere.",
    "leader_region": "Leaders are kept in this region while it is healthy.",
    "preferred_leader": "Name of the node that leads its shards while it is healthy.",
    "fast_path": "Whether eligible writes commit in one round trip (Jetpack): `never`, `always` or `adaptive`.",
    "consensus": "`raft` elects only an up-to-date replica. `paxos` elects any replica, which then fetches missing "
    "entries.",
    "durability": "When a write reaches the disk: `sync` (before its reply), `interval` (within a second; "
    "[some clusters](guarantees.md#durability) sync each write) or `memory` "
    "(at `SAVE` and shutdown; single node only).",
    "execution": "When a transaction, on one shard or several, releases its keys: `speculative` before replication, "
    "`synchronous` once its writes are durable.",
    "reads": "How a leader confirms its leadership for a read: with a `lease`, or with a round trip to a `quorum`.",
    "redirect": "A command whose leader is another node is forwarded (`forward`) or gets a MOVED reply (`moved`).",
    "heartbeat_ms": "Interval between a leader's heartbeats.",
    "election_ms": "The first follower starts an election after this long without a heartbeat, the others later.",
    "quiesce_ms": "A replica group that is idle for this long stops its heartbeats until the next request; 0: never.",
    "max_staleness_ms": "A READONLY connection gets an error if the replica's data may be older than this.",
    "max_clock_offset_ms": "A peer whose clock is ahead by more is refused. `election_ms` must be at least twice this.",
    "prefer_spread_leaders": "Whether shard leaders are spread over the nodes. If false, all shards prefer the first "
    "node.",
    "shows_cluster": "Whether clients see a cluster, or each node as "
    "[a single server](connecting.md#single-server-or-cluster).",
    "http_api": "Whether `http_port` also serves [the HTTP API](http.md).",
    "checkpoint_log_bytes": "Bytes of log between checkpoints, which a restart must replay. "
    "Many changed keys [alter this](tuning.md#checkpoints).",
    "log_keep_bytes": "Log kept in memory for replicas that fall behind. A replica that misses more gets a snapshot.",
    "disk_free_bytes_min": "Writes, except deletions, are refused while less than this is free on the disk.",
    "disk_ballast_bytes": "Space reserved in the data directory and released when the disk is full: over 67108864, or "
    "0 (none).",
    "peer_delay_ms": "Artificial delay of all messages between nodes. For tests and benchmarks only.",
    "region_delay_ms": "The same for pairs of regions, each way, such as `{east: {west: 30}}`.",
    "parameters": "Redis's parameters, as below.",
}
NODE_KEYS = {
    "id": "Unique id; do not reuse the id of a removed node. Default: the position in the list.",
    "host": "Address for clients and peers.",
    "port": "Port for clients.",
    "tls_port": "Port for TLS clients; 0: the value of `tls-port`. With a TLS port, `port: 0` disables the plain port.",
    **{key: text for kind in PORT_KINDS.values() for key, text in zip(kind.keys, (kind.meaning, "The same with TLS."))},
    "peer_port": "Port for the other nodes. Default: `port` + 10000.",
    "http_port": "Port for [metrics, health checks and the console](monitoring.md#metrics-and-health); 0: none.",
    "zone": "Where the node runs, such as a rack or an availability zone. A shard's replicas are spread over zones.",
    "machine": "Nodes with the same machine never hold the same shard. Default: shared with no other node.",
    "region": "The region of the node's zone. A shard's replicas are spread over regions first.",
    "observer": "The node stores data and serves `READONLY` clients, but does not vote.",
    "dir": "Data directory, for the log and the checkpoints.",
    "previous_dir": "Used instead of `dir` if `dir` is empty and this directory holds the node's data with the same "
    "layout (one shard or several). Set it when you change `dir`.",
    "witness": "The node votes but stores no data.",
    "join": "The node starts empty and waits for `makoctl add`. Set it for nodes that you add to a running cluster.",
    "announce_host": "The address announced to clients [behind NAT](connecting.md#behind-nat). Default: `host`.",
    "announce_port": "The port announced to clients. Default: `port`.",
    "announce_tls_port": "The port announced to TLS clients. Default: `tls_port`.",
    **{f"announce_{key}": f"Default: `{key}`." for key in PORT_KEYS},
    "announce_peer_host": "The address that the other nodes dial. Default: `host`, or `announce_host` if that is "
    "`0.0.0.0` or `::`.",
    "announce_peer_port": "The port that the other nodes dial. Default: `peer_port`.",
}

_ENCODING = "Threshold at which `OBJECT ENCODING` reports another encoding. The memory layout does not change."
_SERIES = "Default of a new time series for"
MEANINGS = {
    "acl-pubsub-default": "Which channels a new user may use.",
    "aclfile": "File of users, read at start, and by `ACL LOAD` and `ACL SAVE`.",
    "acllog-max-len": "Maximum number of entries in `ACL LOG`.",
    "audit-log": "File that gets a JSON line for each login and administrative command ([audit log](security.md)).",
    "rdbcompression": "Whether `dump.rdb`, `SYNC` and `makoredis export` compress strings.",
    "aof-load-truncated": "Whether the first start accepts an append-only file whose last command is cut off.",
    "appenddirname": "Where the first start looks for Redis's append-only files. No data is written there.",
    "appendfilename": "Base name of Redis's append-only files.",
    "appendfsync": "`always` sets the durability to `sync`; any other value restores the configured one. Single node "
    "only.",
    "appendonly": "Whether the first start prefers the append-only file to the dump. The log cannot be switched later.",
    "availability-zone": "Valkey's name for the node's `zone`, which takes precedence. Clients read it to find near "
    "replicas.",
    "bf-error-rate": "False positive rate of a Bloom filter that was not created by `BF.RESERVE`.",
    "bf-expansion-factor": "Growth factor of such a Bloom filter when it is full; 0 = it does not grow.",
    "bf-initial-size": "Initial capacity of such a Bloom filter.",
    "bind": "Addresses to listen on. In a YAML file, set the node's `host` instead.",
    "busy-reply-threshold": "Milliseconds that a script may run before other clients get `-BUSY`; 0 = never.",
    "cf-bucket-size": "Items in each bucket of a cuckoo filter that was not created by `CF.RESERVE`.",
    "cf-expansion-factor": "Growth factor of such a cuckoo filter when it is full; 0 = it does not grow.",
    "cf-initial-size": "Initial capacity of such a cuckoo filter.",
    "cf-max-expansions": "Maximum number of sub-filters of a cuckoo filter.",
    "cf-max-iterations": "Maximum number of items that an insert relocates before a cuckoo filter grows.",
    "client-output-buffer-limit": "A client whose unread replies exceed this limit is disconnected.",
    "client-query-buffer-limit": "Closes a client whose unfinished request, or backlog while blocked, is larger.",
    "cluster-announce-ip": "The address announced to clients. Overrides `announce_host`.",
    "cluster-announce-port": "Overrides `announce_port`; 0 = not set.",
    "cluster-announce-tls-port": "Overrides `announce_tls_port`; 0 = not set.",
    "daemonize": "Whether the server moves to the background once it is ready. Ignored under systemd.",
    "databases": "Number of databases for `SELECT`. Those from 65535 on are refused.",
    "dbfilename": "The RDB file that a server with a redis.conf loads at its first start, and writes when it saves.",
    "dir": "The data directory, a node's `dir` in the file; in a redis.conf, the directory of Redis's files. Fixed.",
    "durability": "makoredis only: `sync`, `interval` or `memory`. In a YAML file, set the top-level key.",
    "enable-debug-command": "Which connections may use `DEBUG`.",
    "enable-module-command": "Which connections may use `MODULE` (modules cannot be loaded).",
    "enable-protected-configs": "Whether protected parameters can be set at run time.",
    "hash-max-listpack-entries": _ENCODING,
    "hash-max-listpack-value": _ENCODING,
    "hll-sparse-max-bytes": "Size at which a HyperLogLog becomes dense.",
    "http-api": "makoredis only: `http_api` for a redis.conf or the command line.",
    "http-port": "makoredis only: port for metrics, health checks and the console; 0 = none. In a YAML file, set "
    "the node's `http_port`.",
    "latency-monitor-threshold": "`LATENCY` records events of at least this many milliseconds; 0 = off.",
    "list-max-listpack-size": _ENCODING,
    "logfile": "Log file to use instead of standard output. It can be rotated at any time.",
    "loglevel": "`warning` logs only warnings and errors. The other levels are equivalent.",
    "masterauth": "Shared secret of the nodes. A peer port beyond loopback [needs it](security.md#tls-and-secrets).",
    "maxclients": "Maximum number of client connections.",
    "maxmemory": "Limit for the data. Above it, keys are evicted or writes that need memory get `-OOM`; 0 = no limit.",
    "maxmemory-clients": "Limit for all connections of a node, in bytes or percent of `maxmemory`. The largest are "
    "closed; 0 = no limit.",
    "maxmemory-eviction-tenacity": (
        "Time limit of one round of eviction: 10 is 0.5 ms per command and 10 ms in all, 100 is no limit."
    ),
    "cold-values": "`yes`: near `maxmemory`, rarely used values [stay on disk only](cold-values.md). "
    "`always` drops every value as soon as it may, for tests.",
    "unpacked-keys": "makoredis only: how many small keys stay [unpacked](tuning.md#packed-keys) on a node. A higher "
    "number trades memory for CPU time; 0 packs every key at once, for tests.",
    "maxmemory-policy": "Which keys are evicted. The LFU policies also enable `OBJECT FREQ`.",
    "maxmemory-samples": "Number of keys sampled for each eviction.",
    "min-replicas-to-write": "With fewer live replicas a leader refuses writes; 0 = never.",
    "notify-keyspace-events": "Which keyspace notifications are published. One value holds for the whole cluster.",
    "pidfile": "File that holds the process id while the server runs.",
    "port": "Port for clients. In a YAML file, it counts only for a sole node with `port: 0`.",
    "protected-mode": "Without a password, only local clients are served.",
    "proto-max-bulk-len": "Maximum length of an argument, and of a string built by APPEND, SETRANGE and similar "
    "commands.",
    "redis-version": "makoredis only: the Redis version that `INFO`, `HELLO` and scripts report.",
    "shows-cluster": "makoredis only: whether clients [see a cluster](connecting.md#single-server-or-cluster).",
    "archive-expected": "makoredis only: health is degraded until an [archive](backup.md#keep-an-archive) can restore.",
    "verify-period-seconds": "makoredis only: shards that this node leads compare all keys within this time; 0: never.",
    "request-timeout-ms": "makoredis only: how long a command or pipeline waits without progress.",
    "replica-announce-ip": "Same as `cluster-announce-ip`, which takes precedence.",
    "replica-announce-port": "Same as `cluster-announce-port`, which takes precedence.",
    "requirepass": "Password of the default user.",
    "save": "Save points: `BGSAVE` after so many seconds and writes. With a redis.conf the default is Redis's.",
    "sentinel-master-name": "makoredis only: the master's name for [Sentinel clients](connecting.md#sentinel-clients); "
    "empty: the cluster's name.",
    "sentinel-pass": "makoredis only: password of the Sentinel ports; empty: none.",
    "sentinel-port": "makoredis only: port that is a Sentinel and nothing else; 0: none. In a YAML file, set "
    "`sentinel_port` for each node.",
    "sentinel-tls-port": "makoredis only: the same with TLS.",
    "sentinel-user": "makoredis only: the user name that goes with `sentinel-pass`.",
    "set-max-intset-entries": _ENCODING,
    "set-max-listpack-entries": _ENCODING,
    "set-max-listpack-value": _ENCODING,
    "search-default-dialect": "Dialect of a query without `DIALECT`. `FT.CONFIG` calls it `DEFAULT_DIALECT`.",
    "search-max-prefix-expansions": "Maximum number of terms that a prefix, suffix or wildcard query expands to.",
    "search-min-prefix": "Minimum length in bytes of a prefix or suffix in a query. A shorter one matches nothing.",
    "server_cpulist": "CPUs for the thread that serves clients: `0,2`, `4-7`, `0-7:2`.",
    "slowlog-log-slower-than": "`SLOWLOG` records commands slower than this many microseconds; negative = off.",
    "latency-tracking": "Whether `INFO latencystats` shows how long commands took.",
    "latency-tracking-info-percentiles": "The percentiles that `INFO latencystats` shows.",
    "slowlog-entry-max-argc": "Maximum number of arguments in an entry of `SLOWLOG`.",
    "slowlog-entry-max-string-len": "Maximum length in bytes of an argument there.",
    "slowlog-max-len": "Maximum number of entries in `SLOWLOG`.",
    "stream-idmp-duration": "Seconds for which `XADD IDMP` remembers an ID, in streams without `XCFGSET`.",
    "stream-idmp-maxsize": "Number of IDs per producer that `XADD IDMP` remembers, in streams without `XCFGSET`.",
    "stream-node-max-bytes": "Maximum size of a stream node. Approximate trimming removes whole nodes.",
    "stream-node-max-entries": "Maximum number of entries in a stream node.",
    "tcp-backlog": "Length of the queue of connections that wait to be accepted.",
    "tcp-keepalive": "Idle seconds before TCP keepalive probes are sent to a client; 0 = off.",
    "tls-auth-clients-user": "`CN` logs a client in as the user that its certificate's common name names.",
    "tls-auth-clients": "Whether clients need a certificate: `yes`, `no`, or `optional`.",
    "tls-ca-cert-dir": "Directory of trusted CA certificates, named by hash.",
    "tls-ca-cert-file": "File of trusted CA certificates.",
    "tls-cert-file": "The server's certificate chain. A changed file is loaded by itself.",
    "tls-ciphers": "Ciphers for TLS 1.2 and earlier, in OpenSSL's format.",
    "tls-client-cert-file": "Certificate for connections to other nodes. Default: the server's.",
    "tls-client-key-file": "Private key of `tls-client-cert-file`.",
    "tls-client-key-file-pass": "Passphrase of `tls-client-key-file`.",
    "tls-cluster": "Whether nodes use TLS with each other. Use `optional` while you "
    "[switch a running cluster](security.md#tls-and-secrets).",
    "tls-dh-params-file": "Diffie-Hellman parameters.",
    "tls-key-file": "Private key of `tls-cert-file`.",
    "tls-key-file-pass": "Passphrase of `tls-key-file`.",
    "tls-replication": "Whether `--join` uses TLS to reach the member's client port.",
    "tls-port": "Port for TLS clients; 0 = none. With a TLS port, `port: 0` disables the plain port.",
    "tls-prefer-server-ciphers": "Whether the server's cipher order takes precedence over the client's.",
    "tls-protocols": "Allowed TLS versions, from the oldest to the newest listed. Default: TLS 1.2 and 1.3.",
    "timeout": "Seconds after which an idle client is closed; 0 = never.",
    "tracking-table-max-keys": "Keys remembered for client side caching.",
    "ts-chunk-size-bytes": f"{_SERIES} `CHUNK_SIZE`.",
    "ts-compaction-policy": "Compaction rules for a series that `TS.ADD` creates, such as `max:1M:1h;avg:1h:0`: "
    "aggregation, bucket duration, retention, alignment.",
    "ts-duplicate-policy": f"{_SERIES} `DUPLICATE_POLICY`.",
    "ts-encoding": f"{_SERIES} `ENCODING`.",
    "ts-ignore-max-time-diff": f"{_SERIES} `IGNORE`, the first number.",
    "ts-ignore-max-val-diff": f"{_SERIES} `IGNORE`, the second number.",
    "ts-retention-policy": f"{_SERIES} `RETENTION`.",
    "unixsocket": "Path of an additional Unix socket to listen on.",
    "unixsocketperm": "Octal permissions of the Unix socket; 0 = use the umask.",
    "zset-max-listpack-entries": _ENCODING,
    "zset-max-listpack-value": _ENCODING,
}
"""Parameters that do something here, by name."""

ONLY_SHOWN = {
    "hz": "only reported by INFO",
    "repl-backlog-size": "only reported by INFO",
}
"""Parameters that the code looks at without doing what Redis does with them, each with what is the case instead."""

HEAD = """\
# Configuration

<!-- Written by `make docs` (tools/gen_configuration.py); changes belong there. -->

`makoredis --help` lists the options, which override the file. [`conf/single.yml`](../conf/single.yml) and
[`conf/3replica.yml`](../conf/3replica.yml) are commented examples. `--check-config` prints the values as they were
understood, with secrets masked, and starts nothing.

## How values are read

A value is read as text and converted by the type of its key, so quotes make no difference and YAML's own guesses do not
apply: `requirepass: 0123` is the password `0123`. Keys and choices may be in any case. A file may be UTF-8, with or
without a byte order mark, or UTF-16.

| type | examples | |
|---|---|---|
| number | `6380`, `"6380"`, `10_000` | A leading zero does not make it octal. `1,000` and `1.000` are refused. |
| size | `64mb`, `1.5 GB`, `512Mi` | As in Redis, `1k` is 1000 and `1kb` is 1024; `1Ki` and `1KiB` are 1024. |
| duration | `500`, `500ms`, `1.5s`, `2min`, `1h` | For names that end in `ms`, `timeout` and `tcp-keepalive`. |
| boolean | `true`, `yes`, `on`; `false`, `no`, `off` | |
| permissions | `660`, `0660`, `0o660` | Octal. |
| path | `~/mk`, `${HOME}/mk`, `$HOME/mk` | A variable that is not set is an error; `$$` is a dollar sign. |
| secret | `s3cr$t`, `{env: NAME}`, `{file: PATH}` | Nothing is expanded. A trailing newline is dropped. |

Paths are `dir`, `previous_dir`, `logfile`, `pidfile`, `aclfile`, `audit-log`, `unixsocket` and the TLS files, also in a
redis.conf and on the command line. A path is not expanded if the node's data, or the file, exists under its literal
name.

Secrets are `requirepass`, `masterauth`, `sentinel-pass`, `tls-key-file-pass` and `tls-client-key-file-pass`.
An empty variable or file
stops the start. `CONFIG REWRITE` keeps the reference for as long as it gives the secret that is in use.
`CONFIG REWRITE` refuses, and names the parameter, if the next start would read another value. So after
`CONFIG SET port`, first put that port into the node's entry.

## redis.conf

Any file that does not end in `.yml` or `.yaml` is read as a redis.conf, and Redis parameters may be on the command
line, as with redis-server: `makoredis /etc/redis/redis.conf --port 6380 --maxmemory 2gb`. Besides [the
parameters](#rediss-parameters) there are `include`, `user` and `rename-command`. Unless `durability` is among them,

* `appendonly yes` is `interval` on a single node, and `sync` with `appendfsync always` or in a cluster;
* `save ""` without an append-only file is `memory`;
* anything else is `sync`: nothing acknowledged is lost.

If a changed `save`, `appendonly` or `appendfsync` would make the next start less durable than the running server,
`CONFIG REWRITE` also writes a `durability` line. Remove that line to lower the durability or to give the file to Redis.
For `interval` it writes `standalone-durability interval`, which keeps the log of a single node,
and gives `sync` in a cluster.

`replicaof`, `cluster-enabled` and `loadmodule` (except for Redis 8's built-in modules) are refused. The data is in
`makoredis-data` below `dir`. The first start [loads Redis's files](moving-from-redis.md) from `dir`. Directives of
other versions of Redis and of Valkey are accepted, and the log names those that have no effect.
"""

PARAMETERS_HEAD = """\
## Redis's parameters

Redis parameters go under `parameters:` in a YAML file, except for `bind`, `port`, `dir` and `durability`, which have
their own keys above. `CONFIG SET` changes the mutable ones, and `CONFIG REWRITE` writes them back to the file. Every
parameter of Redis 8.8 is accepted. These have an effect:
"""


def page() -> str:
    """The whole page."""
    parts = [
        HEAD,
        _keys("The file's keys", FileConfig, FILE_KEYS),
        _keys("Keys of a node (`nodes.NAME`)", NodeConfig, NODE_KEYS),
        PARAMETERS_HEAD,
        _meanings(),
        _rest(),
    ]
    return "\n".join(parts)


def _keys(title: str, config: type, meanings: dict[str, str]) -> str:
    defaults = {field.name: field.default for field in fields(config)} | dict.fromkeys(EXTRA_PORT_KEYS, 0)
    lines = [f"## {title}", "", "| key | default | meaning |", "|---|---|---|"]
    for name, meaning in meanings.items():
        lines.append(f"| `{name}` | {_default(defaults[name])} | {meaning} |")
    return "\n".join(lines) + "\n"


def _default(value: Any) -> str:
    if value is MISSING or value == "":
        return ""
    return f"`{str(value).lower() if isinstance(value, bool) else value}`"


def _meanings() -> str:
    rows = [_row(PARAMETERS[name]) for name in sorted(MEANINGS)]
    return "\n".join(["| parameter | default | set | meaning |", "|---|---|---|---|", *rows]) + "\n"


def _row(parameter: Parameter) -> str:
    access = {
        "mutable": "any time",
        "immutable": "at start",
        "fixed": "at start",
        "protected": "at start; protected later",
    }
    default = _default(parameter.default)
    return f"| `{parameter.name}` | {default} | {access[parameter.access]} | {MEANINGS[parameter.name]} |"


def _rest() -> str:
    rest = [f"`{name}`" for name in sorted(PARAMETERS) if name not in MEANINGS and name not in ONLY_SHOWN]
    shown = [f"* `{name}`: {instead}." for name, instead in sorted(ONLY_SHOWN.items())]
    aliases = [f"`{name}` ({target})" for name, target in sorted(ALIASES.items())]
    lines = ["### Without effect", "", "These are validated and shown, but do not work as in Redis:", "", *shown, ""]
    lines += ["These are only validated, stored and shown, for clients and tools that use them:", ""]
    lines += [_wrapped(rest), ""]
    lines += ["These other names are aliases:", "", _wrapped(aliases)]
    return "\n".join(lines) + "\n"


def _wrapped(words: list[str]) -> str:
    lines = [""]
    for word in words:
        if len(lines[-1]) + len(word) > 110:
            lines.append("")
        lines[-1] += (", " if lines[-1] else "") + word
    return ",\n".join(lines) + "."


def main() -> int:
    """Writes the page."""
    PAGE.write_text(page(), encoding="utf-8")
    return 0


if __name__ == "__main__":
    sys.exit(main())
