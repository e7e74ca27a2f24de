"""Raises a member's directory from an old feature level to `LEVEL_MIN`, before the node opens it (docs/adr/0058).

A running node sends and writes the forms of `LEVEL_MIN`, and an earlier release stops when it hears of that level. So
this process only exchanges hellos, and leaves its data as it is, until one of two things holds:

* A node of its cluster has that level already.
* A majority of the voters waits in the same way, and no other member, nor any earlier release, is running.
"""

from collections.abc import Callable, Collection
from contextlib import closing
from pathlib import Path
from random import SystemRandom

from makoredis.base.config import PEER_PORT_OFFSET
from makoredis.base.ids import NodeId
from makoredis.base.levels import LEVEL_MIN
from makoredis.base.record import changed
from makoredis.base.uptime import uptime_seconds
from makoredis.boot.offline.survivor import stored_group
from makoredis.boot.setup.member import read_member
from makoredis.boot.start.peer_calls import TICK_SECONDS, PeerCalls
from makoredis.cluster.identity.driver import QUIET_SECONDS, check_not_lost, new_id
from makoredis.cluster.identity.levels import old_peer_refusal
from makoredis.cluster.net.messages import Credentials, Hello, Refusal, Standing
from makoredis.cluster.net.names import wait_for_own_name
from makoredis.cluster.net.transport import BACKOFF_SECONDS_MAX, Transport
from makoredis.cluster.settings import NodeSettings
from makoredis.cluster.topology.members import notes_of
from makoredis.cluster.topology.shard_set import METADATA
from makoredis.consensus.quorum import has_quorum
from makoredis.consensus.types import Configuration
from makoredis.server.config.config import Config
from makoredis.storage.directory import read_identity
from makoredis.storage.log import load_hard_states
from makoredis.storage.store import Store, open_store
from makoredis.upgrade.migration import migrate
from makoredis.version import VERSION

Progress = Callable[[str], None]
_ANY_NODE = NodeId(0)


def raise_old_level(config: Config, settings: NodeSettings, progress: Progress, *, stops_with_stdin: bool) -> None:
    """Returns when the node may open its directory. Raises: ConfigError, Fatal, Stopped."""
    path = Path(config.directory)
    identity = read_identity(path) if settings.listen is not None else None
    if identity is None or identity.level >= LEVEL_MIN:
        return
    if identity.directory_id and identity.standing != Standing.MEMBER:  # its admission raises the level
        return
    with closing(open_store(path, cluster=settings.cluster, node_id=settings.id, now_ms=0, uses_ballast=True)) as store:
        migrate(store, config.data, progress)
        if not identity.directory_id:  # 0.1.0 has written it, or its first start was interrupted
            if not any(each.term for each in load_hard_states(store.engine).values()):
                return
            store.keep_admission(directory_id=new_id(SystemRandom()), standing=int(Standing.MEMBER))
        cluster = stored_group(store.engine, METADATA)[1]
        if cluster.members() != {settings.id}:
            _Meeting(settings, store, cluster).run(progress, config.databases, stops_with_stdin=stops_with_stdin)


def awaited_nodes(
    cluster: Configuration, with_data: Collection[NodeId], upgraded: Collection[NodeId], running: Collection[NodeId]
) -> list[NodeId]:
    """Returns the nodes that keep the level from rising. This function is pure.

    Args:
        with_data: the upgraded nodes that have a member's directory.
        upgraded: the nodes that run this release.
        running: the nodes that run any release, or may.
    """
    missing = () if has_quorum(cluster, with_data) else cluster.members().difference(with_data)
    return sorted({*running}.difference(upgraded).union(missing))


class _Meeting(PeerCalls):
    """Refuses every call, so it knows its peers by the hellos that they repeat."""

    def __init__(self, settings: NodeSettings, store: Store, cluster: Configuration) -> None:
        own = store.identity
        known = own.cluster_id, own.directory_id, Standing.MEMBER, own.admitted, own.former_cluster_id
        super().__init__(settings, Credentials(*known, level=own.level))
        self._store = store
        self._cluster = cluster
        self._hellos: dict[NodeId, tuple[float, Hello]] = {}
        """By node, its last hello and when that came."""
        self._is_raised_elsewhere = False
        noted = {NodeId(node): address for node, address in notes_of(cluster).addresses.items()}
        in_file = {} if settings.invitation.cluster_id else settings.addresses  # a member file's are older than the log
        addresses = {**settings.addresses, **noted, **in_file}
        self._addresses = {node: at for node, at in addresses.items() if node != settings.id}
        member = read_member(store.directory.path)
        self._seeds = [] if member is None else [(host, port + PEER_PORT_OFFSET) for host, port in member.seeds]

    def run(self, progress: Progress, databases: int, *, stops_with_stdin: bool) -> None:
        """Waits until the level may rise, and records it. Raises: ConfigError, Fatal, Stopped."""
        assert self._settings.listen is not None
        wait_for_own_name(self._settings.listen[0], progress)
        with self._listening(stops_with_stdin=stops_with_stdin, databases=databases) as transport:
            began, reported = uptime_seconds(), list[NodeId]()
            while not self._is_raised_elsewhere:
                awaited = self._awaited(transport, began)
                if not awaited and self._cluster.voters:  # a new replica may not have received the members yet
                    break
                if awaited != reported and uptime_seconds() > began + QUIET_SECONDS:
                    progress(self._advice(reported := awaited))
                self._turn(transport)
            self._store.raise_level(LEVEL_MIN)
            progress(f"feature level {LEVEL_MIN} is active")
            # The other waiting nodes call for the news, or they would begin to load only when this one has finished.
            self._credentials = changed(self._credentials, level=LEVEL_MIN)
            until = uptime_seconds() + BACKOFF_SECONDS_MAX + 2 * TICK_SECONDS
            while not self._is_raised_elsewhere and uptime_seconds() < until:
                self._turn(transport)

    def _turn(self, transport: Transport) -> None:
        """Also dials the addresses of `--join` in turn until all have called, because all nodes may have moved."""
        addresses, unheard = dict(self._addresses), self._cluster.members() - {self._settings.id, *self._hellos}
        is_seeking = unheard or not self._cluster.voters  # a new replica may not have received the members yet
        if self._seeds and is_seeking and all(hello.level_max > LEVEL_MIN for _, hello in self._hellos.values()):
            addresses[_ANY_NODE] = self._seeds[int(uptime_seconds()) % len(self._seeds)]
        transport.set_peers(addresses)
        self._handle_events()

    def _awaited(self, transport: Transport, began: float) -> list[NodeId]:
        since, own = uptime_seconds() - QUIET_SECONDS, self._settings.id
        callers = {node: hello for node, (at, hello) in self._hellos.items() if at > since}
        upgraded = {node for node, hello in callers.items() if hello.level_max > LEVEL_MIN}
        with_data = {node for node in upgraded if callers[node].credentials.standing is Standing.MEMBER}
        signs = {node for node in self._cluster.members() if max(began, transport.last_sign(node)) > since}
        return awaited_nodes(self._cluster, {own, *with_data}, {own, *upgraded}, {*callers, *signs})

    def _advice(self, awaited: list[NodeId]) -> str:
        nodes = f"node{'s' * (len(awaited) > 1)} {', '.join(map(str, awaited))}"
        return (
            f"this directory is at feature level {self._store.identity.level}, so its upgrade needs a stop of all "
            f"nodes: start {nodes} with makoredis {VERSION} too. Its data is unchanged, so you can also start this "
            "node with its earlier release again"
        )

    def screen(self, hello: Hello) -> Refusal | None:
        shown, own_id, node = hello.credentials, self._credentials.cluster_id, NodeId(hello.node)
        if node == self._settings.id or (own_id and shown.cluster_id not in ("", own_id)):
            return Refusal("")
        is_own = shown.cluster_id == own_id if own_id else shown.standing is Standing.MEMBER  # 0.1.0 has no id
        self._is_raised_elsewhere |= is_own and shown.level >= LEVEL_MIN
        self._hellos[node] = uptime_seconds(), hello
        if hello.peer_port:
            self._addresses[node] = hello.host, hello.peer_port
        return old_peer_refusal(hello, self._settings.id) or Refusal("")

    def refused(self, node: NodeId, refusal: Refusal) -> None:
        check_not_lost(node, refusal)
