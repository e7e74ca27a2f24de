"""A running node that finds a damaged table restarts itself with `--repair`, if the others can do without it.

Overwriting the key would not help: the block stays in its table, fails every backup, and stops the node when a
compaction meets it. A node that cannot be spared goes on serving, and looks again at each tick.
"""

import os
import sys
from pathlib import Path
from types import TracebackType

from makoredis.admin.start.stopping import Stopping
from makoredis.base import console
from makoredis.base.addresses import address_text
from makoredis.base.errors import Fatal
from makoredis.cluster.node import Node
from makoredis.consensus.types import Configuration
from makoredis.server.server import Server
from makoredis.storage.engine import LevelDbEngine
from makoredis.storage.errors import REPAIR_ADVICE


class SelfRepair:
    """Surrounds a node's run. At its end the process may be replaced."""

    def __init__(self, words: list[str], *, is_in_file: bool) -> None:
        """
        Args:
            words: the node's command line.
            is_in_file: whether its file lists the other nodes.
        """
        self._words = words
        self._is_in_file = is_in_file
        self._server: Server | None = None
        self._is_reported = False
        self._options: list[str] = []
        """What is added to the command line, once the repair is decided."""

    def watch(self, server: Server) -> None:
        self._server = server
        server.polls.add(self._poll)

    def _poll(self) -> bool:
        server = self._server
        assert server is not None
        if server.node.balancer.is_stopping or not self._decide(server):
            return False
        Stopping(server, server.stop_event.set).begin()
        return True

    def _decide(self, server: Server) -> bool:
        node, engine = server.node, server.node.store.engine
        if not isinstance(engine, LevelDbEngine) or not engine.damage():
            return False
        found = f"{engine.place}: {engine.damage()}"
        if not (_can_be_spared(node) and (server.acl.is_open() or _password(server))):
            if not self._is_reported:
                self._is_reported = True
                console.log("error", f"{found}; {REPAIR_ADVICE}")
            return False
        console.log("error", f"{found}; this node restarts with --repair, and fetches its data from the other replicas")
        addresses = node.client_addresses(has_tls=server.config.table["tls-replication"] == "yes")
        seeds = [address_text(*at) for peer, at in addresses.items() if node.is_connected(peer)]
        self._options = ["--repair"] + ([] if self._is_in_file else [f"--join={seed}" for seed in seeds])
        return True

    def __enter__(self) -> "SelfRepair":
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        server = self._server
        if server is None or not (self._options or (isinstance(error, Fatal) and self._decide(server))):
            return
        same_code = [] if Path(__file__).parents[3] == Path.cwd() else ["-P"]
        password = {"MAKOREDIS_PASSWORD": _password(server)} if _password(server) else {}
        words = [*self._words, *(each for each in self._options if each not in self._words)]
        sys.stdout.flush()
        os.execve(sys.executable, [sys.executable, *same_code, "-m", "makoredis", *words], {**os.environ, **password})


def _password(server: Server) -> str:
    """With which the repair logs in at the other nodes."""
    return os.environ.get("MAKOREDIS_PASSWORD") or server.config.table["requirepass"]


def _can_be_spared(node: Node) -> bool:
    """Whether each of its groups has a majority, and the data, on other nodes that are up."""
    transport = node.transport
    if transport is None or node.settings.is_witness:
        return False

    def has_quorum(members: Configuration) -> bool:
        others = [each for each in members.voters if each != node.settings.id and transport.is_alive(each)]
        return not members.outgoing and 2 * len(others) > len(members.voters) and any(map(members.may_lead, others))

    return all(has_quorum(core.status().configuration) for core in node.cores().values())
