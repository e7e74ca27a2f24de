"""From the file and the command line to what a node runs with: its parameters and its `NodeSettings`."""

import argparse
from dataclasses import replace

from makoredis.base.config import ConfigError, FileConfig, NodeConfig
from makoredis.base.ids import NodeId
from makoredis.base.ports import PORT_KINDS, PORT_PARAMETERS
from makoredis.base.tls import BadTls
from makoredis.boot.setup import first_start
from makoredis.cluster.settings import Announced, NodeSettings
from makoredis.consensus.core import ElectionRule
from makoredis.placement.model import Labels
from makoredis.server.config.config import Config
from makoredis.server.config.parameters import BadValue, ParameterTable
from makoredis.server.config.sentinel import SENTINEL_CHECKS, check_sentinel_parameter


def configure(options: argparse.Namespace, file: FileConfig, node: NodeConfig) -> Config:
    """The configuration of a node: the file's, with what the command line says instead.

    Raises: ConfigError.
    """
    table = ParameterTable()
    settings = {
        "http-api": "yes" if file.http_api else "no",
        **file.parameters,
        "bind": options.bind or node.host,
        "port": str(node.port if options.port is None else options.port),
        "dir": node.dir,
        "availability-zone": node.zone,
        "durability": options.durability or options.redis_conf.durability() or file.durability,
    }
    if node.tls_port:
        settings["tls-port"] = str(node.tls_port)
    for name in PORT_PARAMETERS:
        if port := node.value(name.replace("-", "_")):
            settings[name] = str(port)
    if node.http_port or options.http_port:
        settings["http-port"] = str(options.http_port or node.http_port)
    for name, value in settings.items():
        try:
            table.set_at_start(name, value)
        except KeyError:
            raise ConfigError(f"{file.path}: parameters: there is no parameter '{name}'") from None
        except BadValue as error:
            raise ConfigError(f"{file.path or 'command line'}: {name}: '{value}': {error}") from None
    try:
        config = Config(table)
        config.load_tls()
    except (BadValue, BadTls) as error:
        raise ConfigError(f"{file.path}: parameters: {error}") from None
    if table["http-api"] == "yes" and not table.integer("http-port") and len(file.nodes) < 2:
        raise ConfigError("the HTTP API needs a port: set the node's http_port, or pass --http-port N")
    if file.redirect == "moved" and table["shows-cluster"] == "no":
        raise ConfigError(f"{file.path}: redirect: 'moved' excludes shows-cluster no")
    for name in SENTINEL_CHECKS:
        try:
            check_sentinel_parameter(table, name, table[name])
        except BadValue as error:
            raise ConfigError(f"{file.path or 'command line'}: {name}: '{table[name]}': {error}") from None
    config.file, config.node_name = options.config, node.name
    fixed = {kind: node.ports_of(kind) for kind, row in PORT_KINDS.items() if not row.is_parameter}
    config.places = config.places.with_others(fixed)
    config.users, config.renamed = options.redis_conf.users, options.redis_conf.renamed
    config.stated = [*file.parameters, *options.redis_conf.passed_over]
    if file.path is None:
        first_start.take_place_of_redis(config, options.redis_conf, options.workers)
    return config


def node_settings(file: FileConfig, node: NodeConfig, durability: str | None = None) -> NodeSettings:
    """Which node this is among the others.

    Args:
        durability: what the command line says instead of the file.
    Raises: ConfigError for what one node can do and several cannot.
    """
    standalone = NodeSettings(
        id=NodeId(node.id),
        cluster=file.cluster,
        members=(NodeId(node.id),),
        announced=Announced(
            node.announce_host,
            node.announce_port,
            node.announce_tls_port,
            {kind: node.ports_of(kind, "announce_") for kind in PORT_KINDS},
        ),
        labels={NodeId(node.id): labels_of(node)},
        replication_factor=file.replication_factor,
        max_staleness_seconds=file.max_staleness_ms / 1000,
        max_clock_offset_ms=file.max_clock_offset_ms,
        is_synchronous=file.execution == "synchronous",
        log_bytes_per_checkpoint=file.checkpoint_log_bytes,
        disk_free_bytes_min=file.disk_free_bytes_min,
        disk_ballast_bytes=file.disk_ballast_bytes,
    )
    if len(file.nodes) < 2 and not node.join and file.shards == 1:
        return standalone
    if not file.nodes:
        raise ConfigError(f"{file.path}: shards: {file.shards} needs `nodes`, for example: 'nodes: {{n1: {{id: 1}}}}'")
    if (durability or file.durability) == "memory":
        place = "--durability" if durability else f"{file.path}: durability"
        raise ConfigError(f"{place}: 'memory' is for a single node with one shard; use 'interval' or 'sync'")
    if file.first_shards > file.shards:
        raise ConfigError(f"{file.path}: first_shards: {file.first_shards} is more than shards: {file.shards}")
    if file.redirect == "moved" and not file.shows_cluster:
        raise ConfigError(f"{file.path}: redirect: 'moved' needs shows_cluster: true")
    first = [] if node.join else [each for each in file.nodes if not each.join]
    return replace(
        standalone,
        members=tuple(sorted(NodeId(each.id) for each in first)),
        witnesses=tuple(sorted(NodeId(each.id) for each in first if each.witness)),
        addresses={NodeId(each.id): each.peer_address for each in file.nodes},
        clients={NodeId(each.id): each.client_address for each in file.nodes},
        ports={
            (kind, NodeId(each.id)): each.announced_ports(kind)
            for kind, row in PORT_KINDS.items()
            for each in (file.nodes if row.is_taken_from_file else [node])
        },
        labels={NodeId(each.id): labels_of(each) for each in file.nodes},
        dead_after_seconds=file.dead_after_ms / 1000,
        leader_region=file.leader_region,
        preferred_leader=NodeId(file.node(file.preferred_leader).id) if file.preferred_leader else None,
        fast_path=file.fast_path,
        region_delay_seconds={pair: ms / 1000 for pair, ms in file.region_delay_ms.items()},
        redirects=file.redirect == "moved",
        shows_cluster=file.shows_cluster,
        listen=(node.host, node.peer_port),
        tick_seconds=file.heartbeat_ms / 1000,
        election_ticks=max(4, file.election_ms // file.heartbeat_ms),
        quiesce_seconds=file.quiesce_ms / 1000,
        election_rule=ElectionRule[file.consensus.upper()],
        lease_reads=file.reads == "lease",
        shards=file.shards,
        first_shards=file.first_shards,
        spreads_leaders=file.prefer_spread_leaders,
        peer_delay_seconds=file.peer_delay_ms / 1000,
        log_bytes_keep=file.log_keep_bytes,
    )


def labels_of(node: NodeConfig) -> Labels:
    return Labels(node.zone, node.machine, node.region, node.observer)


def with_security(settings: NodeSettings, file: FileConfig, config: Config) -> NodeSettings:
    """The same with what is said there of TLS, and of how nodes know each other."""
    tls_ports = {NodeId(each.id): file.announced_tls_port(each) for each in file.nodes}
    tls = config.tls if config.has_tls_peers else None
    secret = config.table["masterauth"].encode("utf-8", "surrogateescape")
    is_optional = config.table["tls-cluster"] == "optional"
    return replace(settings, tls_ports=tls_ports, tls=tls, is_tls_optional=is_optional, secret=secret)
