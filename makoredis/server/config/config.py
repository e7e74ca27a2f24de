"""What the parameters with a meaning here do when they are set."""

from collections.abc import Iterable
from dataclasses import replace
from pathlib import Path

from makoredis.base import console
from makoredis.base.console import Console
from makoredis.base.tls import Tls, TlsSettings
from makoredis.commands.arguments import unsigned
from makoredis.commands.time_series.options import POLICIES, parse_compactions
from makoredis.data import events
from makoredis.data.config import DataConfig, FilterConfig
from makoredis.server.config.parameters import ALIASES, PARAMETERS, BadValue, Hooks, ParameterTable, memory_bytes
from makoredis.server.config.places import Places
from resp.parser import RequestLimits

OutputLimits = dict[str, tuple[int, int, int]]
"""Per class of client: hard limit and soft limit in bytes, seconds that the soft one may be exceeded; 0 = none."""

_CLIENT_CLASSES = {"normal": "normal", "slave": "replica", "replica": "replica", "pubsub": "pubsub"}


class Config:
    """Typed views of the parameter table that the server looks at, kept current by hooks."""

    def __init__(self, table: ParameterTable | None = None) -> None:
        self.table = ParameterTable() if table is None else table
        self.data = DataConfig()
        self.directory = self.table["dir"]
        """The data directory."""
        self.redis_directory: Path | None = None
        """Where `dump.rdb` is, if the server stands in for a Redis (`admin.first_start`). `dir` shows this one then."""
        self.stated: list[str] = []
        """The names of the parameters and directives that the configuration gives."""
        self._named_unused: set[str] = set()
        self.file: str | None = None
        """The file that CONFIG REWRITE writes; None without one."""
        self.node_name = ""
        """The name of this node's entry in that file."""
        self.at_start = dict(self.table.values)
        self.unwritten: tuple[str, ...] = ()
        """CONFIG REWRITE leaves these parameters to the first worker, because this one does not follow them."""
        self.users: list[list[bytes]] = []
        """Users that are named there, if it is a redis.conf: the name, and the rules."""
        self.renamed: dict[str, str] = {}
        """Commands that have another name there, or none (empty), in capitals."""
        self.output_limits = parse_output_limits(PARAMETERS["client-output-buffer-limit"].default, {})
        self.output_bytes_free = 0
        """Replies up to this size are within the limits of all clients."""
        self.request_limits = RequestLimits()
        """Shared by the parsers of all clients."""
        self.tls = Tls()
        self.is_embedded = False
        """Whether the process belongs to another program, whose limits must stay as they are."""
        self.notify_events = 0
        """Which keyspace notifications this node's clients hear: a mask of `makoredis.data.events` classes."""
        self._notify_elsewhere = 0
        self.places = Places((), 0)
        self._refresh()

    def _refresh(self) -> None:
        table = self.table
        port, tls_port = table.integer("port"), table.integer("tls-port")
        hosts, is_closed = table["bind"].split(), bool(port or tls_port or table["unixsocket"])
        self.places = replace(self.places, hosts=hosts, port=port, tls_port=tls_port, is_port_closed=is_closed)
        self.durability = table["durability"]
        self.databases = table.integer("databases")
        self.maxclients = table.integer("maxclients")
        self.requirepass = table["requirepass"].encode("utf-8", "surrogateescape")
        self.is_protected_mode = table["protected-mode"] == "yes"
        self.tracking_keys_max = table.integer("tracking-table-max-keys")
        self.timeout_seconds = table.integer("timeout")
        self.request_timeout_seconds = table.integer("request-timeout-ms") / 1000
        self.keepalive_seconds = table.integer("tcp-keepalive")
        self.maxmemory_bytes = table.integer("maxmemory")
        self.replicas_min = table.integer("min-replicas-to-write")
        self.redis_version = table["redis-version"]
        self.request_limits.query_buffer_bytes_max = table.integer("client-query-buffer-limit")
        self.request_limits.bulk_bytes_max = table.integer("proto-max-bulk-len")
        self._refresh_data()
        table.values["client-output-buffer-limit"] = self.set_output_limits(table["client-output-buffer-limit"])

    def preview(self, values: dict[str, str]) -> None:
        """Lets the data follow other encoding limits than the table's, until the next change or preview."""
        table, data = ParameterTable(), self.data
        table.values = self.table.values | values
        data.hash_max_listpack_entries = table.integer("hash-max-listpack-entries")
        data.hash_max_listpack_value = table.integer("hash-max-listpack-value")
        data.list_max_listpack_size = table.integer("list-max-listpack-size")
        data.set_max_intset_entries = table.integer("set-max-intset-entries")
        data.set_max_listpack_entries = table.integer("set-max-listpack-entries")
        data.set_max_listpack_value = table.integer("set-max-listpack-value")
        data.zset_max_listpack_entries = table.integer("zset-max-listpack-entries")
        data.zset_max_listpack_value = table.integer("zset-max-listpack-value")
        data.hll_sparse_max_bytes = table.integer("hll-sparse-max-bytes")
        data.stream_node_max_bytes = table.integer("stream-node-max-bytes")
        data.stream_node_max_entries = table.integer("stream-node-max-entries")

    def _refresh_data(self) -> None:
        table, data = self.table, self.data
        self.preview({})
        data.stream_idmp_duration_seconds = table.integer("stream-idmp-duration")
        data.stream_idmp_size_max = table.integer("stream-idmp-maxsize")
        data.proto_max_bulk_len = table.integer("proto-max-bulk-len")
        data.filters = FilterConfig(
            bf_error_rate=float(table["bf-error-rate"]),
            bf_initial_size=table.integer("bf-initial-size"),
            bf_expansion_factor=table.integer("bf-expansion-factor"),
            cf_bucket_size=table.integer("cf-bucket-size"),
            cf_initial_size=table.integer("cf-initial-size"),
            cf_max_iterations=table.integer("cf-max-iterations"),
            cf_expansion_factor=table.integer("cf-expansion-factor"),
            cf_max_expansions=table.integer("cf-max-expansions"),
        )
        data.series_retention_ms = table.integer("ts-retention-policy")
        data.series_chunk_bytes = table.integer("ts-chunk-size-bytes")
        data.series_is_compressed = table["ts-encoding"] == "compressed"
        data.series_duplicate_policy = POLICIES.index(table["ts-duplicate-policy"].encode())
        data.series_ignore_ms = table.integer("ts-ignore-max-time-diff")
        data.series_ignore_difference = float(table["ts-ignore-max-val-diff"])
        data.series_compactions = parse_compactions(table["ts-compaction-policy"]) or ()
        data.search_dialect = table.integer("search-default-dialect")
        data.search_affix_min = table.integer("search-min-prefix")
        data.search_expansions_max = table.integer("search-max-prefix-expansions")
        data.cold_values = table["cold-values"] != "no"
        data.unpacked_keys = table.integer("unpacked-keys")
        data.maxmemory_bytes = self.maxmemory_bytes
        data.counts_uses = table["maxmemory-policy"].endswith("-lfu")
        data.uses_are_changes = table["maxmemory-policy"].endswith("-lrm")
        is_by_use = table["maxmemory-policy"].endswith(("-lru", "-lfu", "-lrm"))
        data.shares_integers = not self.maxmemory_bytes or not is_by_use
        wanted = parse_notify(table["notify-keyspace-events"])
        self.notify_events = wanted if wanted & (events.KEYSPACE | events.KEYEVENT | events.SUBKEY_CHANNELS) else 0
        data.notify_events = self.notify_events | self._notify_elsewhere

    def notify_others(self, wanted: int) -> None:
        """Has commands note what other nodes' clients hear, too: they may be executed here."""
        self._notify_elsewhere = wanted
        self.data.notify_events = self.notify_events | wanted

    def name_unused(self, names: Iterable[str]) -> None:
        """Logs which of them have no effect, each once in the life of the process."""
        canonical = {ALIASES.get(name.lower(), name.lower()) for name in names} - self._named_unused
        unused = sorted(name for name in canonical if name not in PARAMETERS or PARAMETERS[name].is_unused)
        self._named_unused.update(unused)
        if unused:
            console.log("warning", f"without effect in makoredis: {', '.join(unused)}")

    def why_cold_values_stay(self) -> str:
        """Empty unless `cold-values` is set and can drop no value."""
        if self.table["cold-values"] != "no" and self.durability == "memory":
            return "cold-values drops no value with durability memory, which writes no checkpoints"
        if self.table["cold-values"] == "yes" and not self.maxmemory_bytes:
            return "cold-values drops no value without maxmemory"
        return ""

    def set_many(self, pairs: list[tuple[str, str]], hooks: Hooks) -> None:
        """CONFIG SET. Raises: ClientError."""
        self.table.set_many(pairs, hooks)
        self.name_unused(name for name, _ in pairs)
        self._refresh()

    def adopt(self, values: dict[str, str]) -> bool:
        """Takes over parameters that a node of the cluster has checked. Returns whether any has changed."""
        if values.items() <= self.table.values.items():
            return False
        self.table.values.update(values)
        self._refresh()
        return True

    @property
    def has_tls_peers(self) -> bool:
        """Whether nodes speak TLS to each other, at least to those who can."""
        return self.table["tls-cluster"] != "no"

    def load_tls(self) -> None:
        """Reads certificates and keys, if anybody needs them. Raises: BadTls."""
        table = self.table
        dials_members = table["tls-replication"] == "yes" and table["tls-cert-file"]
        if not table.integer("tls-port") and not self.has_tls_peers and not dials_members:
            return
        settings = TlsSettings(
            certificate=table["tls-cert-file"],
            key=table["tls-key-file"],
            key_password=table["tls-key-file-pass"],
            authorities=table["tls-ca-cert-file"],
            authorities_directory=table["tls-ca-cert-dir"],
            client_certificate=table["tls-client-cert-file"],
            client_key=table["tls-client-key-file"],
            client_key_password=table["tls-client-key-file-pass"],
            asks_clients=table["tls-auth-clients"],
            protocols=table["tls-protocols"],
            ciphers=table["tls-ciphers"],
            prefers_own_ciphers=table["tls-prefer-server-ciphers"] == "yes",
            dh_parameters=table["tls-dh-params-file"],
        )
        self.tls.load(settings, has_peers=self.has_tls_peers)

    def set_output_limits(self, value: str) -> str:
        """Returns the value as CONFIG GET shows it. Raises: BadValue."""
        self.output_limits = parse_output_limits(value, self.output_limits)
        hard_limits = [hard for kind, (hard, _, _) in self.output_limits.items() if hard and kind != "replica"]
        self.output_bytes_free = min(hard_limits, default=1 << 62)
        names = {"normal": "normal", "replica": "slave", "pubsub": "pubsub"}
        return " ".join(f"{names[kind]} {a} {b} {c}" for kind, (a, b, c) in self.output_limits.items())


def set_log_level(level: str) -> None:
    """What Redis calls a notice is for information here, and there is nothing below it."""
    Console.is_quiet = level in ("warning", "nothing")
    Console.is_silent = level == "nothing"


def parse_output_limits(value: str, present: OutputLimits) -> OutputLimits:
    """Raises: BadValue."""
    words = value.split()
    if len(words) % 4 or not words:
        raise BadValue("Wrong number of arguments in buffer limit configuration.")
    limits = dict(present)
    for at in range(0, len(words), 4):
        kind = _CLIENT_CLASSES.get(words[at].lower())
        if kind is None:
            raise BadValue("Invalid client class specified in buffer limit configuration.")
        hard, soft = memory_bytes(words[at + 1]), memory_bytes(words[at + 2])
        if hard is None or soft is None or unsigned(words[at + 3]) < 0:
            raise BadValue("Error in hard, soft or soft_seconds setting in buffer limit configuration.")
        limits[kind] = (hard, soft, int(words[at + 3]))
    return limits


def parse_notify(value: str) -> int:
    """The mask of event classes for letters. Raises: BadValue."""
    mask = 0
    for letter in value:
        if letter not in events.LETTERS:
            raise BadValue("Invalid event class character. Use 'Ag$lshzxeKEtmdnocaSTIV'.")
        mask |= events.LETTERS[letter]
    return mask


def format_notify(mask: int) -> str:
    """The letters for a mask, in Redis's order."""
    if mask & events.ALL == events.ALL:
        text = "A"
    else:
        text = "".join(letter for letter in "g$lshzxetda" if mask & events.LETTERS[letter])
    return text + "".join(letter for letter in "nocKEmSTIV" if mask & events.LETTERS[letter])
