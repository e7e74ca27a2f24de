"""Reports damage over the peer link for a node whose store cannot be opened, until the cluster has decided.

The process shows the id of its directory, but the standing of an empty node. So no peer counts on its vote.
"""

import os
import select
from collections.abc import Callable, Collection, Mapping, Sequence
from contextlib import closing
from pathlib import Path
from random import SystemRandom
from time import time_ns

from makoredis.admin.start.serving import READ_BYTES, STDIN
from makoredis.base import console
from makoredis.base.addresses import Address
from makoredis.base.config import ConfigError
from makoredis.base.ids import NodeId
from makoredis.base.tls import READABLE
from makoredis.base.uptime import uptime_seconds
from makoredis.cluster.balancer.damage import Damage
from makoredis.cluster.net.clocks import PeerClocks
from makoredis.cluster.net.messages import Credentials, Hello, PeerMessage, QuiescedGroup, Refusal, RepairVerdict
from makoredis.cluster.net.transport import Transport
from makoredis.cluster.node import hello_of
from makoredis.cluster.settings import NodeSettings
from makoredis.storage.directory import Identity

TICK_SECONDS = 0.1
ALONE_SECONDS = 10.0
"""A node that knows no peer's address waits this long for a call."""
NO_CALL = "no other node has called"


class Stopped(BaseException):
    """A wait has been ended from outside. The argument says how."""


class Waiting:
    """The poller, the receiver and the identity of a transport that carries only reports and verdicts."""

    def __init__(
        self,
        settings: NodeSettings,
        identity: Identity,
        directory: Path,
        reason: str,
        note_peers: Callable[[Mapping[NodeId, Address]], None],
    ) -> None:
        self._settings = settings
        self._credentials = Credentials(identity.cluster_id, identity.directory_id, level=identity.level)
        self._damage = Damage(reason, directory, settings, uptime_seconds())
        self._note_peers = note_peers
        self._poll = select.poll()
        self._handlers: dict[int, Callable[[int], None]] = {}

    def run(self, *, stops_with_stdin: bool, gives_up_at: Collection[str] = ()) -> RepairVerdict:
        """Returns the verdict that ends the wait. Raises: ConfigError, Stopped.

        Args:
            gives_up_at: the obstacles that end it too.
        """
        settings, damage = self._settings, self._damage
        assert settings.listen is not None
        console.log("error", f"{damage.reason}; this node does not vote or serve until the cluster has repaired it")
        clocks = PeerClocks(settings.max_clock_offset_ms, lambda: time_ns() // 1000)
        hello = hello_of(settings, SystemRandom().getrandbits(62), clocks.wall_us())
        transport = Transport(
            hello, self, self, self, uptime_seconds, clocks, settings.tls, is_tls_optional=settings.is_tls_optional
        )
        if stops_with_stdin:
            self.watch(STDIN, READABLE, self._read_stdin)
        peers = {node: address for node, address in settings.addresses.items() if node != settings.id}
        alone_at = uptime_seconds() + ALONE_SECONDS
        with closing(transport):
            try:
                transport.callers.listen(*settings.listen)
            except OSError as error:
                raise ConfigError(f"cannot listen for other nodes on port {settings.listen[1]}: {error}") from None
            while not (damage.verdict.is_removed or damage.verdict.is_final or damage.verdict.obstacle in gives_up_at):
                peers |= {node: (each.host, each.peer_port) for node, each in transport.callers.hellos.items()}
                if not peers and uptime_seconds() > alone_at:
                    return RepairVerdict(NO_CALL, is_final=True)
                self._note_peers(peers)
                self._turn(transport, peers)
        return damage.verdict

    def _turn(self, transport: Transport, peers: dict[NodeId, Address]) -> None:
        transport.set_peers(peers)
        if (report := self._damage.due_report(uptime_seconds())) is not None:
            for peer in peers:
                transport.send(peer, report)
        transport.flush()
        for fd, events in self._poll.poll(TICK_SECONDS * 1000):
            if fd in self._handlers:
                self._handlers[fd](events)

    def _read_stdin(self, events: int) -> None:
        if not os.read(STDIN, READ_BYTES):
            raise Stopped("standard input closed")

    # -- the poller

    def watch(self, fd: int, events: int, on_event: Callable[[int], None]) -> None:
        self._poll.register(fd, events)
        self._handlers[fd] = on_event

    def unwatch(self, fd: int) -> None:
        if self._handlers.pop(fd, None) is not None:
            self._poll.unregister(fd)

    # -- the identity

    def credentials_for(self, node: NodeId) -> Credentials:
        return self._credentials

    def screen(self, hello: Hello) -> Refusal | None:
        """Only a node of this cluster may tell this one to discard its store."""
        return None if hello.credentials.cluster_id == self._credentials.cluster_id else Refusal("")

    def refused(self, node: NodeId, refusal: Refusal) -> None:
        """The transport has logged it."""

    def passes(self, message: PeerMessage) -> bool:
        return True

    # -- the receiver

    def peer_message(self, sender: NodeId, message: PeerMessage, borrowed: Sequence[int] = ()) -> None:
        if type(message) is RepairVerdict:
            self._damage.hear(message, uptime_seconds())

    def peer_connected(self, peer: NodeId) -> None:
        """Reports are repeated, so a connection needs no attention."""

    peer_called = peer_gone = peer_lost = peer_connected

    def peer_stated(self, peer: NodeId, quiesced: list[QuiescedGroup]) -> None:
        """This process has no groups."""

    def peer_working(self, peer: NodeId, keepalives: bytes) -> None:
        """This process waits for no peer."""

    def log(self, level: str, text: str) -> None:
        console.log(level, text)
