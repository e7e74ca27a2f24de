"""Writes docs/configuration.md: the file's keys, and what each of Redis's parameters means here.

    python -m tools.gen_configuration

What a key or parameter does is said here, in `FILE_KEYS`, `NODE_KEYS` and `MEANINGS`. Tests compare the names with
those that the code looks at, so that neither side can be forgotten.
"""

import sys
from dataclasses import MISSING, fields
from pathlib import Path
from typing import Any

from makoredis.base.config import FileConfig, NodeConfig
from makoredis.server.parameters import ALIASES, PARAMETERS, Parameter

PAGE = Path(__file__).resolve().parent.parent / "docs" / "configuration.md"

FILE_KEYS = {
    "cluster": "Name that all nodes of a cluster share; nodes and data of another one are refused.",
    "nodes": "The nodes, by name.",
    "shards": "Groups that the hash slots are divided into at the first start. Later: `makoctl add-shard`.",
    "first_shards": "Among how many of them the slots are divided at first (0: all). The others get theirs by command.",
    "consensus": "Who may be elected: `raft` (who has everything), `paxos` (anybody, who then fetches what it lacks).",
    "durability": "What an acknowledged write has survived: `sync`, `interval`, or (one node only) `memory`.",
    "execution": "How several shards commit: `speculative`, before replication; `synchronous`, locking until durable.",
    "reads": "What an answer rests on: the leader's `lease`, or a round of its `quorum` after the request came.",
    "redirect": "A command for another leader is passed on (`forward`), or answered with MOVED (`moved`).",
    "heartbeat_ms": "How often a leader shows that it is there.",
    "election_ms": "A follower that hears nothing for this long, to twice that, stands for election.",
    "quiesce_ms": "After so long without use a group of replicas falls silent until it is wanted; 0: never.",
    "max_staleness_ms": "A READONLY session gets an error instead of an answer that could be older.",
    "max_clock_offset_ms": "A peer whose clock is further ahead is refused; `election_ms` must be at least twice that.",
    "prefer_spread_leaders": "Whether several shards prefer a leader each; otherwise all prefer the first node.",
    "shows_cluster": "Whether clients see a cluster, or each node as [a single server](operations.md#clients).",
    "checkpoint_log_bytes": "A checkpoint begins after so much log; it bounds how much a start has to replay.",
    "log_keep_bytes": "Log kept in memory for nodes that were away; one that misses more is sent a snapshot.",
    "disk_free_bytes_min": "Writes are refused while less than this is free on the disk.",
    "disk_ballast_bytes": "Reserved in the data directory, given up when the disk is full: over 67108864, or 0 (none).",
    "peer_delay_ms": "Delays everything between nodes; for tests and benchmarks only.",
    "parameters": "Redis's parameters, as below.",
}
NODE_KEYS = {
    "id": "Unique number, never used again after the node is gone. Default: the position in the list.",
    "host": "Address for clients and peers.",
    "port": "Port for clients.",
    "tls_port": "Port for clients that speak TLS; 0: what `tls-port` says. With one, `port: 0` is none.",
    "cluster_client_port": "Port that `CLUSTER SLOTS` names, [for cluster clients](operations.md#cluster-clients); "
    "0: they use `port`.",
    "cluster_client_tls_port": "The same with TLS; 0: they use `tls_port`.",
    "peer_port": "Port for the other nodes. Default: `port` + 10000.",
    "http_port": "Port for [metrics, health and a page](operations.md#metrics-and-health) about the cluster; 0: none.",
    "dir": "Where log and checkpoints are.",
    "previous_dir": "Used instead of `dir` while that has no data and this has the node's, with the same kind of "
    "sharding (one shard or several). For a file whose `dir` has changed.",
    "witness": "Votes, but keeps no data.",
    "join": "Begins empty, without a vote, and waits until `MAKO ADD` makes it a member. For nodes that come later.",
    "announce_host": "The address that clients are told, [behind NAT](operations.md#behind-nat). Default: `host`.",
    "announce_port": "The port that clients are told. Default: `port`.",
    "announce_tls_port": "The port that TLS clients are told. Default: `tls_port`.",
    "announce_cluster_client_port": "The port that cluster clients are told. Default: `cluster_client_port`.",
    "announce_cluster_client_tls_port": "The same with TLS. Default: `cluster_client_tls_port`.",
    "announce_peer_host": "The address that the other nodes dial. Default: `host`, or `announce_host` if that is "
    "`0.0.0.0` or `::`.",
    "announce_peer_port": "The port that the other nodes dial. Default: `peer_port`.",
}

_ENCODING = "Where `OBJECT ENCODING` changes its answer; memory is laid out the same way on both sides."
_SERIES = "What a new time series has without"
MEANINGS = {
    "acl-pubsub-default": "Which channels a new user may use.",
    "aclfile": "File of users, read at start, and by `ACL LOAD` and `ACL SAVE`.",
    "acllog-max-len": "Entries that `ACL LOG` keeps.",
    "aof-load-truncated": "Whether the first start accepts an append-only file whose last command is cut off.",
    "appenddirname": "Where the first start looks for Redis's append-only files. They are never written.",
    "appendfilename": "Their name.",
    "appendfsync": "`always` makes the durability `sync`; another value returns to the configured one. One node only.",
    "appendonly": "Whether the first start prefers the append-only file to the dump. The log cannot be switched later.",
    "bf-error-rate": "How often a Bloom filter errs that was not created by `BF.RESERVE`.",
    "bf-expansion-factor": "How many times larger its next sub-filter is when it is full; 0 = it does not grow.",
    "bf-initial-size": "For how many items it is made.",
    "bind": "Addresses to listen on. Can change at run time; the file says it as the node's `host`.",
    "busy-reply-threshold": "Milliseconds after which a script lets other clients be served, with `-BUSY`; 0 = never.",
    "cf-bucket-size": "Items in each bucket of a cuckoo filter that was not created by `CF.RESERVE`.",
    "cf-expansion-factor": "How many times larger its next sub-filter is when it is full; 0 = it does not grow.",
    "cf-initial-size": "For how many items it is made.",
    "cf-max-expansions": "With so many sub-filters a cuckoo filter takes no more items.",
    "cf-max-iterations": "How many items are moved to make room for one, before a cuckoo filter grows.",
    "client-output-buffer-limit": "A client that does not read its replies is closed beyond this.",
    "client-query-buffer-limit": "Closes a client whose unfinished request, or backlog while blocked, is larger.",
    "cluster-announce-ip": "The address that clients are told of this node, in place of its `announce_host`.",
    "cluster-announce-port": "Likewise for `announce_port`; 0 = not set.",
    "cluster-announce-tls-port": "Likewise for `announce_tls_port`.",
    "daemonize": "The server goes on in the background once it is ready. Not where systemd has started it.",
    "databases": "How many databases `SELECT` knows.",
    "dbfilename": "The RDB file that a server with a redis.conf loads at its first start, and writes when it saves.",
    "dir": "The data directory, a node's `dir` in the file; in a redis.conf, the directory of Redis's files. Fixed.",
    "durability": "makoredis's own: `sync`, `interval` or `memory`; a key of the file's, as above.",
    "enable-debug-command": "Who may use `DEBUG`.",
    "enable-module-command": "Who may use `MODULE` (there are no modules to load).",
    "enable-protected-configs": "Whether protected parameters can be set at run time.",
    "hash-max-listpack-entries": _ENCODING,
    "hash-max-listpack-value": _ENCODING,
    "hll-sparse-max-bytes": "Size at which a HyperLogLog becomes dense.",
    "http-port": "makoredis's own: port for metrics, health and a page; 0 = none. A key of the node's, as above.",
    "latency-monitor-threshold": "What `LATENCY` records, in milliseconds; 0 = nothing.",
    "list-max-listpack-size": _ENCODING,
    "logfile": "Where lines go instead of standard output. It may be moved away at any time.",
    "loglevel": "With `warning` only warnings and errors are said; the others are alike.",
    "masterauth": "What nodes say to each other; who does not know it is refused. Not secret without `tls-cluster`.",
    "maxclients": "Connections beyond this are refused.",
    "maxmemory": "Beyond this keys are evicted, or writes that need memory refused with `-OOM`; 0 = no limit.",
    "maxmemory-eviction-tenacity": "How long evicting may take at once: 10 is 0.5 ms per command, 100 is no limit.",
    "maxmemory-policy": "Which keys are evicted. LFU also makes OBJECT FREQ count.",
    "maxmemory-samples": "Keys that are looked at for each that is evicted.",
    "min-replicas-to-write": "With fewer live replicas a leader refuses writes; 0 = never.",
    "notify-keyspace-events": "Which keyspace notifications the clients of this node hear, whichever node executes.",
    "pidfile": "File that says which process this is, as long as it runs.",
    "port": "Port for clients. Can change at run time; the file says it as the node's `port`.",
    "protected-mode": "Without a password only clients of this machine are served.",
    "proto-max-bulk-len": "The longest argument, and how long APPEND, SETRANGE and the like may make a string.",
    "redis-version": "makoredis's own: which version of Redis `INFO`, `HELLO` and scripts name.",
    "request-timeout-ms": "makoredis's own: how long a command, or a whole pipeline, waits for a missing leader.",
    "replica-announce-ip": "The same as `cluster-announce-ip`, which goes first.",
    "replica-announce-port": "The same as `cluster-announce-port`, which goes first.",
    "requirepass": "Password of the default user.",
    "save": "Save points: `BGSAVE` after so many seconds and writes. With a redis.conf the default is Redis's.",
    "set-max-intset-entries": _ENCODING,
    "set-max-listpack-entries": _ENCODING,
    "set-max-listpack-value": _ENCODING,
    "search-default-dialect": "Which dialect a query is in without `DIALECT`. `FT.CONFIG` has it as `DEFAULT_DIALECT`.",
    "search-max-prefix-expansions": "How many words of a text an affix or a pattern may stand for.",
    "search-min-prefix": "How many bytes an affix has to have, or it finds nothing.",
    "server_cpulist": "Processors for the thread that serves clients: `0,2`, `4-7`, `0-7:2`.",
    "slowlog-log-slower-than": "What `SLOWLOG` records, in microseconds; negative = nothing.",
    "latency-tracking": "Whether `INFO latencystats` shows how long commands took.",
    "latency-tracking-info-percentiles": "Which percentiles it shows.",
    "slowlog-max-len": "Entries that `SLOWLOG` keeps.",
    "stream-node-max-bytes": "Size of a stream's nodes, which approximate trimming removes whole.",
    "stream-node-max-entries": "Entries of a stream's node, likewise.",
    "tcp-backlog": "Connections that may wait to be taken.",
    "tcp-keepalive": "Seconds of silence after which the system asks whether a client is still there; 0 = never.",
    "tls-auth-clients": "Whether clients need a certificate: `yes`, `no`, or `optional`.",
    "tls-ca-cert-dir": "Directory of certificates, by hash, of whoever is trusted.",
    "tls-ca-cert-file": "File of certificates of whoever is trusted.",
    "tls-cert-file": "The server's certificate, with those between it and the authority. Setting it reads it anew.",
    "tls-ciphers": "Ciphers up to TLS 1.2, as OpenSSL writes them.",
    "tls-client-cert-file": "The certificate to call other nodes with, if not the server's.",
    "tls-client-key-file": "Its key.",
    "tls-client-key-file-pass": "The key's password.",
    "tls-cluster": "Whether nodes speak TLS to each other; `optional` is for "
    "[in between](operations.md#tls-and-secrets).",
    "tls-dh-params-file": "Parameters for ciphers with DH.",
    "tls-key-file": "The key of the server's certificate.",
    "tls-key-file-pass": "Its password.",
    "tls-port": "Port for clients that speak TLS; 0 = none. With one, `port: 0` is none.",
    "tls-prefer-server-ciphers": "Whether the server's order of ciphers counts.",
    "tls-protocols": "The oldest and the newest of these are the limits; without any: TLS 1.2 and 1.3.",
    "timeout": "Seconds after which an idle client is closed; 0 = never.",
    "tracking-table-max-keys": "Keys remembered for client side caching.",
    "ts-chunk-size-bytes": f"{_SERIES} `CHUNK_SIZE`.",
    "ts-compaction-policy": "Compactions that `TS.ADD` makes with a series, such as `max:1M:1h;avg:1h:0`: aggregation, "
    "length of a bucket, retention, alignment.",
    "ts-duplicate-policy": f"{_SERIES} `DUPLICATE_POLICY`.",
    "ts-encoding": f"{_SERIES} `ENCODING`.",
    "ts-ignore-max-time-diff": f"{_SERIES} `IGNORE`, the first number.",
    "ts-ignore-max-val-diff": f"{_SERIES} `IGNORE`, the second number.",
    "ts-retention-policy": f"{_SERIES} `RETENTION`.",
    "unixsocket": "Path to listen at too.",
    "unixsocketperm": "Who may connect there, as octal permissions; 0 = as the process makes files.",
    "zset-max-listpack-entries": _ENCODING,
    "zset-max-listpack-value": _ENCODING,
}
"""Parameters that do something here, by name."""

ONLY_SHOWN = {
    "hz": "INFO shows it",
    "repl-backlog-size": "INFO shows it",
}
"""Parameters that the code looks at without doing what Redis does with them, each with what is the case instead."""

HEAD = """\
# Configuration

<!-- Written by `make docs` (tools/gen_configuration.py); changes belong there. -->

`makoredis --help` lists the command line, which goes before the file. [`conf/single.yml`](../conf/single.yml) and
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
| secret | `s3cr$t`, `{env: NAME}`, `{file: PATH}` | Nothing is expanded. A file's last line end is dropped. |

Paths are `dir`, `previous_dir`, `logfile`, `pidfile`, `aclfile`, `unixsocket` and the files of TLS, also in a
redis.conf and on the command line. A path is not expanded if the node's data, or the file, exists under its literal
name.

Secrets are `requirepass`, `masterauth`, `tls-key-file-pass` and `tls-client-key-file-pass`. An empty variable or file
stops the start. `CONFIG REWRITE` keeps the reference for as long as it gives the secret that is in use.

## redis.conf

Any file that does not end in `.yml` or `.yaml` is read as a redis.conf, and Redis's parameters may stand on the command
line, as with redis-server: `makoredis /etc/redis/redis.conf --port 6380 --maxmemory 2gb`. Besides [the
parameters](#rediss-parameters) there are `include`, `user` and `rename-command`. Unless `durability` is among them,

* `appendonly yes` is `interval`, and with `appendfsync always` `sync`;
* `save ""` without an append-only file is `memory`;
* anything else is `sync`: nothing acknowledged is lost.

`replicaof`, `cluster-enabled` and `loadmodule` (but for Redis 8's own modules) are refused. The data is in
`makoredis-data` below `dir`. The first start [loads Redis's files](moving-from-redis.md) from `dir`. Directives of
other versions of Redis and of Valkey are accepted, and the log names those that have no effect.
"""

PARAMETERS_HEAD = """\
## Redis's parameters

They stand under `parameters:` in the file, except for `bind`, `port`, `dir` and `durability`, which have keys of their
own above. `CONFIG SET` changes those that are mutable, `CONFIG REWRITE` writes them back to the file. Every name that
Redis 7.2 shows is known. These do something here:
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
    defaults = {field.name: field for field in fields(config)}
    lines = [f"## {title}", "", "| key | default | meaning |", "|---|---|---|"]
    for name, meaning in meanings.items():
        lines.append(f"| `{name}` | {_default(defaults[name].default)} | {meaning} |")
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
    lines = ["### Without effect", "", "Checked and shown, with something else in their place:", "", *shown, ""]
    lines += ["Checked, stored and shown, because clients and tools set them and look at them:", "", _wrapped(rest), ""]
    lines += ["Older names of others:", "", _wrapped(aliases)]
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
