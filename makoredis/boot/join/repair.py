"""`--repair` for a directory that the planner cannot repair, because it does not prove that it is a member's.

A member's directory goes to the planner (`boot.damage.self_repair`). Any other is put aside, and the node starts like
one that has lost its disk: the leader removes its replicas and adds it again (docs/adr/0110). A node that has been
removed asks to be added. Nothing is deleted, and nothing is changed while a shard needs the directory
(`placement.copies`).
"""

import os
import shlex
import ssl
import time
from collections.abc import Callable, Collection, Iterator, Sequence
from contextlib import closing, contextmanager, suppress
from pathlib import Path
from typing import Any

from makoredis.base import console
from makoredis.base.addresses import address_text
from makoredis.base.config import ConfigError, FileConfig, NodeConfig
from makoredis.base.errors import Fatal
from makoredis.base.ids import NodeId
from makoredis.base.scalars import secret_variable
from makoredis.base.uptime import monotonic
from makoredis.boot.join.lookout import connect_as_node
from makoredis.boot.setup.decision import Refusal
from makoredis.boot.setup.member import read_member
from makoredis.client.cluster import RETRY_SECONDS
from makoredis.client.wire import Address, Refused, Wire, code_of, plain
from makoredis.cluster.balancer.damage import repair_bytes
from makoredis.placement.copies import why_needed
from makoredis.placement.steps import Group
from makoredis.storage.directory import (
    DataDirectory,
    Intent,
    check_identity,
    is_empty,
    withdraw_repair,
    worker_directories,
)
from makoredis.storage.errors import SALVAGE_ADVICE, Damaged
from makoredis.storage.space import DiskSpace

WAIT_SECONDS = 60.0
"""For the others to have a leader and to make a change."""

Facts = dict[str, Any]


class Repair:
    """One node's start without its data, among the nodes of its configuration file."""

    def __init__(self, file: FileConfig, node: NodeConfig, tls: ssl.SSLContext | None = None) -> None:
        """
        Args:
            tls: for the others that have a TLS port. The password goes to a plain port only if there is none.

        Raises: Fatal for a node that cannot be repaired.
        """
        self.file = file
        self.tls = tls
        self.node = node
        self.others = [each for each in file.nodes if each.id != node.id]
        self.cluster = file.cluster
        if not self.others:
            raise Fatal(Refusal.NO_REPLICAS.value)
        if node.witness:
            raise Fatal("--repair: a witness has no data; remove it from the cluster and add another one instead")
        self.user = os.environ.get("MAKOREDIS_USER", "default")
        self.password = secret_variable("MAKOREDIS_PASSWORD") or file.parameters.get("requirepass", "")

    def is_member(self) -> bool:
        """Waits until the others can replace this node, and returns whether it is still a member. Raises: Fatal."""
        deadline = monotonic() + WAIT_SECONDS
        while True:
            status = self._status(deadline)
            member = self._member(status)
            if member is not None and member["live"]:
                _pause(deadline, f"node {self.node.id} appears to be running; stop it first")
            elif not status["is_committed"] or (member is not None and member["leaving"]):
                _pause(deadline, "a membership change is in progress")
            else:
                return member is not None

    def check(self, path: Path) -> None:
        """Finds out whether its directory can be put aside and used again.

        Raises: Fatal for a directory that is in use, is not this node's, or cannot be written.
        """
        with closing(DataDirectory(path)) as locked, suppress(Damaged):  # a damaged identity cannot say whose it is
            if (identity := locked.read_identity()) is not None:
                check_identity(path, identity, self.cluster, NodeId(self.node.id))
        if not os.access(path, os.W_OK):
            raise Fatal(f"--repair: {path} cannot be written; nothing was changed here")
        check_room(path)

    def replace(self, path: Path) -> None:
        """Puts the directory aside, and leaves one that can only rejoin. Raises: Fatal, OSError."""
        self.check(path)
        is_member = self.is_member()
        give_up(path, [self.node.id], lambda: self._status(monotonic() + WAIT_SECONDS))
        with closing(DataDirectory(path)) as new:
            if not is_member:
                address = address_text(*self.node.peer_address).encode()
                self._ask((b"MAKO", b"ADD", b"%d" % self.node.id, address), monotonic() + WAIT_SECONDS)
            new.begin_replacing(self.cluster, NodeId(self.node.id))

    # -- asking the others

    def _status(self, deadline: float) -> Facts:
        """The status as a leader sees it."""
        while True:
            status: Facts = self._ask((b"MAKO", b"STATUS"), deadline)
            cluster = status["cluster"]
            if cluster != self.cluster:
                raise Fatal(f"--repair: the other nodes belong to cluster {cluster!r}, not to '{self.cluster}'")
            if status["leader"] == status["answered_by"]:
                return status
            _pause(deadline, "the others have no leader; a majority must be running without this node")

    def _member(self, status: Facts) -> Facts | None:
        return next((facts for facts in status["nodes"] if facts["id"] == self.node.id), None)

    def _ask(self, words: Sequence[bytes], deadline: float) -> Any:
        """The first answer of any other node. Raises: Fatal when the time is over, or for an error."""
        secret = self.file.parameters.get("masterauth", "")
        while True:
            reason = ""
            for each in self.others:
                try:
                    with closing(connect_as_node(self._address(each), secret, 10.0)) as wire:
                        return ask_facts(wire, *words)
                except Refused as error:
                    reason = str(error)
                    if code_of(reason) in ("ERR", "NOAUTH", "NOPERM", "WRONGPASS"):
                        raise Fatal(f"--repair: node {each.name} refuses {words[1].decode()}: {reason}") from None
            _pause(deadline, f"the other nodes do not respond ({reason})")

    def _address(self, node: NodeConfig) -> Address:
        """The announced one, unless nodes reach each other where they listen and only clients come through NAT."""
        if node.peer_address == (node.host, node.peer_port):
            (host, port), tls_port = (node.host, node.port), self.file.tls_port_of(node)
        else:
            (host, port), tls_port = node.client_address, self.file.announced_tls_port(node)
        if tls_port and (self.tls is not None or not port):
            return Address(host, tls_port, self.user, self.password, self.tls)
        return Address(host, port, self.user, self.password)


def _pause(deadline: float, why: str) -> None:
    if monotonic() > deadline:
        raise Fatal(f"--repair: {why}; nothing was changed here")
    time.sleep(RETRY_SECONDS)


def check_room(path: Path) -> None:
    """Raises: Fatal if a new copy of the data would not fit beside the old one, which a repair keeps."""
    needed = sum(map(repair_bytes, (path, *worker_directories(path).values())))
    if needed and (missing := needed - DiskSpace(path).free_bytes()) > 0:
        raise Fatal(
            f"--repair: a new copy does not fit beside the old data; free {missing:,} bytes plus the node's reserves "
            f"(disk_free_bytes_min and disk_ballast_bytes), or move the content of {path} to another disk; "
            "nothing was changed here"
        )


@contextmanager
def recorded(path: Path) -> Iterator[None]:
    """Records a new `--repair`, because the store may be an older copy that opens without an error and must not vote.

    A refusal withdraws the record, unless that has moved with the data.
    """
    if not is_empty(path):
        with closing(DataDirectory(path)) as directory:
            directory.record_intent(Intent.REPAIR)
    try:
        yield
    except ConfigError, Fatal:
        withdraw_repair(path)
        raise


def give_up(path: Path, nodes: Collection[int], status: Callable[[], Facts]) -> None:
    """Puts a directory aside as soon as no shard needs it. Raises: Fatal, OSError, and what `status` raises.

    Args:
        nodes: the members whose data it may hold, apart from its further workers.
        status: returns `MAKO STATUS` of another node.
    """
    given_up, deadline, logged = {*nodes}, monotonic() + WAIT_SECONDS, set()
    for each in worker_directories(path).values():
        with suppress(Damaged):  # such a worker counts as down
            given_up.update(member.node for member in [read_member(each)] if member)
    while given_up and not is_empty(path) and (obstacle := obstacle_in(status(), given_up)):
        if obstacle not in logged:
            logged.add(obstacle)
            console.log("warning", f"the repair of this node waits: {obstacle}")
        _pause(deadline, obstacle)
    put_aside(path)


def obstacle_in(status: Facts, given_up: Collection[int]) -> str:
    """Returns why the cluster with this `MAKO STATUS` needs some stopped nodes' data; empty if it does not."""
    if not any(node["id"] in given_up for node in status["nodes"]):
        return ""
    down = {node["id"] for node in status["nodes"] if node["live"] == 0 or node["id"] in given_up}
    damaged = status["placement"]["damaged"]
    obstacles = (why_needed(each["id"], _group_of(each, down), given_up, down, damaged) for each in status["shards"])
    return next(filter(None, obstacles), "")


def _group_of(shard: Facts, down: Collection[int]) -> Group | None:
    """Only a shard's leader knows who is behind. For another node, a leader that is up proves a copy and a majority."""
    if not shard["leader"] or shard["leader"] in down:
        return None
    replicas = shard["replicas"]
    return Group(
        voters=frozenset(each["node"] for each in replicas if each["role"] in ("leader", "voter")),
        is_joint=bool(shard["is_changing"]),
        witnesses=frozenset(each["node"] for each in replicas if each["role"] == "witness"),
        caught_up=frozenset(each["node"] for each in replicas if each["state"] not in ("probe", "snapshot")),
    )


def put_aside(path: Path) -> None:
    """Moves a directory's data away, if it has any. Raises: Fatal, OSError."""
    if not is_empty(path):
        with closing(DataDirectory(path)) as directory:
            console.log("info", f"the old data is in {directory.put_aside()} now; keep it until the cluster is healthy")


def ask_facts(wire: Wire, *words: bytes) -> Any:
    """Returns a reply with its maps as dictionaries. Raises: Refused."""
    wire.ask(b"HELLO", b"3")
    return plain(wire.ask(*words))


def advice(file: FileConfig, node: str | None, is_member: bool = False, directory: str | None = None) -> str:
    """What to do about damaged data. `directory` is the command line's `--dir`."""
    if is_member and len(file.nodes) < 2:
        return f"if other machines have the data, start with --repair --join HOST:PORT; otherwise {SALVAGE_ADVICE}"
    if len(file.nodes) > 1 and node is not None:
        own = () if directory is None else ("--dir", directory)
        command = shlex.join(["makoredis", "--config", str(file.path), "--node", node, *own, "--repair"])
        return f"if no other replicas have the data, {SALVAGE_ADVICE}; otherwise {command} fetches it from them"
    return SALVAGE_ADVICE
