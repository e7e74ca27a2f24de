"""The cluster's active feature level, as one node knows it (docs/adr/0058). The table of levels: `base.levels`.

* The level rises by a change of the metadata group's configuration, which needs every member to support it.
* A node records a level in its directory before it uses it, so an older program refuses that directory.
* A node announces a level on each connection before it uses it, and the receiver adopts it before it reads on. So
  nothing of a level reaches a program or a directory without that level, however far the metadata replica lags.
* A member has `LEVEL_MIN` at least. Until a node has that level, it refuses the nodes of a cluster that is below it.
"""

from collections.abc import Mapping
from contextlib import suppress

from makoredis.base import console
from makoredis.base.errors import ClientError, Fatal, Retryable, StorageError
from makoredis.base.ids import NodeId
from makoredis.base.levels import LEVEL_MIN, refusal_text
from makoredis.base.record import changed, record
from makoredis.cluster.membership.driver import Membership
from makoredis.cluster.net.messages import Hello, Refusal, Standing
from makoredis.cluster.sending.outbox import Outbox
from makoredis.cluster.topology.members import notes_of, placement_of, with_notes
from makoredis.consensus.types import Configuration
from makoredis.storage.store import Store
from makoredis.version import PREVIOUS_VERSION, VERSION


@record
class Program:
    """What a node has announced last."""

    version: str
    level_max: int
    level: int
    """The active level that it has recorded."""
    is_connected: bool


class Levels:
    """Keeps the active level, and as metadata leader raises it."""

    def __init__(self, store: Store, membership: Membership, outbox: Outbox) -> None:
        self._store = store
        self._membership = membership
        self._node = membership.node
        self.highest = membership.settings.level_max
        """The highest level that this node supports."""
        self._outbox = outbox
        self._is_alone_at_start = membership.metadata.core.state.configuration.members() == {self._node}
        if store.identity.standing == Standing.MEMBER and self.active < LEVEL_MIN:
            if not self._is_alone_at_start:
                raise Fatal(f"{store.directory.path}: is below feature level {LEVEL_MIN}; start it with `makoredis`")
            store.raise_level(LEVEL_MIN)
        self.tick()

    @property
    def active(self) -> int:
        """Messages, effects and stored forms of the levels up to this one may be used."""
        return self._store.identity.level

    def require(self, level: int, feature: str) -> None:
        """To be called by a new command or option before it does anything. Raises: ClientError."""
        if level > self._store.identity.level:
            if self._store.identity.standing != Standing.MEMBER:
                raise ClientError("TRYAGAIN this node is not a member of a cluster yet")
            raise ClientError(refusal_text(feature, level, self.active))

    def programs(self) -> dict[NodeId, Program]:
        """Of this node, and of the others that have called since its start."""
        known = {self._node: Program(VERSION, self.highest, self.active, True)}
        if self._outbox.transport is not None:
            callers = self._outbox.transport.callers
            for node, hello in callers.hellos.items():
                is_connected = callers.has(node) and self._outbox.transport.is_alive(node)
                known[node] = Program(hello.software, hello.level_max, hello.credentials.level, is_connected)
        return known

    def tick(self) -> None:
        """Adopts a committed level. A node without other members, or with only its workers, needs no operator.

        Raises: Fatal if this program does not support that level.
        """
        metadata = self._membership.metadata
        latest = metadata.core.state.configuration
        committed = notes_of(metadata.core.configuration_at(metadata.core.state.log.commit_index)).level
        is_alone = self._is_alone_at_start and latest.members() == {self._node}
        self._adopt(max(committed, self.highest) if is_alone else committed)
        if self.active < self.highest and metadata.is_settled() and _is_one_machine(latest):
            with suppress(Retryable, ClientError):  # the next tick tries again
                self._membership.change(self.finalized(latest))

    def _adopt(self, level: int) -> bool:
        """Returns whether the level is active now. Raises: Fatal."""
        if level > self.highest:
            raise Fatal(
                f"the cluster is at feature level {level}, and makoredis {VERSION} supports only up to "
                f"{self.highest}; start this node with the version that the other nodes run"
            )
        if level > self.active and level >= LEVEL_MIN:
            try:
                self._store.raise_level(level)
            except StorageError:  # the disk is full
                return False
            if self._outbox.transport is not None:
                self._outbox.transport.update_credentials()
                console.log("info", f"feature level {level} is active")
        return True

    # -- the handshake

    def refusal(self, hello: Hello) -> Refusal | None:
        """Adopts the level of a caller that belongs to the cluster, or returns why its call is not taken.

        Raises: Fatal if this program does not support that level.
        """
        if hello.level_max < self.active:
            return Refusal(
                f"node {hello.node} runs makoredis {hello.software}, which supports feature levels up to "
                f"{hello.level_max}, and the cluster is at level {self.active}; upgrade that node"
            )
        if not self._adopt(hello.credentials.level):
            return Refusal(f"node {self._node} cannot record feature level {hello.credentials.level}; check its disk")
        return None

    # -- the metadata leader

    def founded(self, first: Configuration) -> Configuration:
        """A new cluster's configuration, at the highest level that all its founders support."""
        return _at_level(first, min(each.level_max for each in self._of_members(first).values()))

    def finalized(self, current: Configuration) -> Configuration:
        """At the highest level that any member supports. Raises: ClientError naming the members that hold it up."""
        programs = self._of_members(current)
        level = max(each.level_max for each in programs.values())
        if level <= max(self.active, notes_of(current).level):
            return current
        obstacles = [text for node in sorted(current.members()) if (text := _obstacle(node, programs, level))]
        if obstacles:
            raise ClientError(
                f"ERR cannot raise the feature level to {level}: {'; '.join(obstacles)}. Every member must be running "
                "the new version: upgrade, start or remove these"
            )
        return _at_level(current, level)

    def _of_members(self, configuration: Configuration) -> dict[NodeId, Program]:
        members = {self._node, *configuration.members()}
        return {node: each for node, each in self.programs().items() if node in members}


def old_peer_refusal(hello: Hello, node: NodeId) -> Refusal | None:
    """Returns why a node that is below `LEVEL_MIN` does not work with a caller, if it does not."""
    shown = hello.credentials
    is_unfinalized = hello.level_max == LEVEL_MIN > shown.level and shown.standing is Standing.MEMBER
    if hello.level_max >= LEVEL_MIN and not is_unfinalized:
        return None
    return Refusal(
        f"node {hello.node} runs makoredis {hello.software} at feature level {shown.level}, and node {node} runs "
        f"{VERSION}, which needs level {LEVEL_MIN}; stop all nodes and start them with {VERSION}, or run "
        f"{PREVIOUS_VERSION} on all nodes and `makoctl finalize` first"
    )


def _obstacle(node: NodeId, programs: Mapping[NodeId, Program], level: int) -> str:
    program = programs.get(node)
    if program is None or not program.is_connected:  # it may come back with any version
        return f"node {node} is down"
    if program.level_max < level:
        return f"node {node} runs {program.version}, which supports up to level {program.level_max}"
    return ""


def _at_level(current: Configuration, level: int) -> Configuration:
    return with_notes(current, changed(notes_of(current), level=level), current.members())


def _is_one_machine(configuration: Configuration) -> bool:
    labels = placement_of(configuration).labels
    machines = {labels[node].machine if node in labels else "" for node in configuration.members()}
    return len(machines) == 1 and "" not in machines
