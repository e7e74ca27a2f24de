"""The process of a damaged node: it restarts when the cluster has removed it, or when its store fails (docs/adr/0155).

The restarted process, like one with `--repair`, waits for the removal without opening the store (`waiting`), and then
exchanges the store for an empty one. The cluster's side is `cluster.balancer.repairs`.
Each worker is a node, and is repaired by itself.
"""

import os
import sys
from collections.abc import Callable, Collection, Mapping
from contextlib import closing, suppress
from functools import partial
from pathlib import Path
from typing import NoReturn

from makoredis.base import console
from makoredis.base.addresses import Address
from makoredis.base.errors import Fatal, StorageError
from makoredis.base.ids import NodeId
from makoredis.boot.damage.waiting import NO_CALL, Waiting
from makoredis.boot.setup.member import note_peers, with_noted_peers
from makoredis.boot.start.process import begin_log
from makoredis.boot.start.serving import holding_ports
from makoredis.cluster.balancer.damage import NO_LEADER, NO_MEMBER
from makoredis.cluster.net.messages import RepairVerdict
from makoredis.cluster.settings import NodeSettings
from makoredis.server.config.config import Config
from makoredis.server.server import Server
from makoredis.storage.directory import DataDirectory, Identity, repairable_identity, successor_of
from makoredis.storage.errors import Damaged
from makoredis.storage.space import DiskSpace

DAMAGE_VARIABLE = "MAKOREDIS_RESTARTED_FOR"
"""The environment variable in which a process passes the damage on to its successor. No later start is bound by it."""


class SelfRepair:
    """Surrounds one run of a node.

    Attributes:
        damage: why the process has to restart for a repair; empty if it does not.
    """

    def __init__(self, config: Config, settings: NodeSettings, *, stops_with_stdin: bool) -> None:
        self.damage = ""
        self._config = config
        self._settings = settings
        self._stops_with_stdin = stops_with_stdin
        self._directory = Path(config.directory)
        self._noted: Mapping[NodeId, Address] = {}

    def run(self, damage: str, serve: Callable[..., int], before_clients: Callable[[Server], None] | None) -> int:
        """Serves, and returns the exit status. Raises: ConfigError, Fatal, OSError, Stopped.

        Args:
            damage: what the previous process has passed on. The repair comes first then.
        """
        verdict = self._repair(damage) if damage else RepairVerdict()
        if verdict.is_final:
            console.log("error", f"this node cannot be repaired: {verdict.obstacle}")
        try:
            watch = partial(self.watch, before_clients)
            return serve(self._config, self._settings, watch, stops_with_stdin=self._stops_with_stdin)
        except StorageError as error:
            cause = _damage_behind(error)
            if cause is None or verdict.is_final or self._identity() is None:
                raise
            self.damage = f"{cause.place}: {cause.what}"
            return 1

    def watch(self, then: Callable[[Server], None] | None, server: Server) -> None:
        """Makes a running node stop once the cluster has removed it for its repair."""
        node = server.node

        def poll() -> bool:
            damage = node.repairs.damage
            if damage is None or node.transport is None or server.stop.has_begun:
                return False
            self._note_peers({peer: link.address for peer, link in node.transport.links.items()})
            if node.repairs.is_removed:
                self.damage = damage.reason
                server.stop.begin()
            return node.repairs.is_removed

        server.polls.add(poll)
        if then is not None:
            then(server)

    def _identity(self) -> Identity | None:
        """Returns the directory's identity if the cluster can repair this node. The identity proves whose it is."""
        settings = self._settings
        return repairable_identity(self._directory) if settings.is_replicated and not settings.is_witness else None

    def request(self) -> bool:
        """Has the planner carry out `--repair`. Returns False if none knows the directory. Raises: as `run`."""
        verdict = self._repair("--repair was given", gives_up_at=(NO_LEADER, NO_MEMBER))
        if verdict.is_final and verdict.obstacle != NO_CALL:
            raise Fatal(f"--repair: {verdict.obstacle}; nothing was changed here")
        return verdict.is_removed

    def _repair(self, damage: str, gives_up_at: Collection[str] = ()) -> RepairVerdict:
        """Waits for the removal, and replaces the store."""
        begin_log(self._config)
        with closing(DataDirectory(self._directory)) as directory, holding_ports(self._config):
            if (identity := self._identity()) is None:
                return RepairVerdict()
            settings = with_noted_peers(self._directory, self._settings)
            waiting = Waiting(settings, identity, self._directory, damage, self._note_peers)
            verdict = waiting.run(stops_with_stdin=self._stops_with_stdin, gives_up_at=gives_up_at)
            if verdict.is_removed:
                self._put_aside(directory, identity)
        return verdict

    def replace_store(self) -> None:
        """Replaces the store of a node that `watch` has stopped, in a process that stays. Raises: Fatal, OSError."""
        with closing(DataDirectory(self._directory)) as directory:
            if (identity := self._identity()) is None:
                raise Fatal(f"{self.damage}; run the node once with the makoredis command and --repair")
            self._put_aside(directory, identity)

    def _put_aside(self, directory: DataDirectory, identity: Identity) -> None:
        DiskSpace(self._directory).release_ballast()
        aside = directory.put_store_aside(successor_of(identity))
        console.log("info", f"the old data is in {aside} now; keep it until the cluster is healthy")

    def _note_peers(self, addresses: Mapping[NodeId, Address]) -> None:
        """Writes the peers' addresses to the member file. A removed node has to dial, and its store is unreadable."""
        if not addresses.items() <= self._noted.items():
            self._noted = {**self._noted, **addresses}
            with suppress(OSError, Damaged):
                note_peers(self._directory, addresses)


def _damage_behind(error: BaseException | None) -> Damaged | None:
    """Returns the damage that an error is or was caused by, as when a logged write needs a cold value."""
    while error is not None and not isinstance(error, Damaged):
        error = error.__cause__
    return error


def restart(words: list[str], damage: str) -> NoReturn:
    """Replaces this process by one with the same command line, which frees its ports, threads and memory."""
    same_code = [] if Path(__file__).parents[3] == Path.cwd() else ["-P"]
    sys.stdout.flush()
    arguments = [sys.executable, *same_code, "-m", "makoredis", *words]
    os.execve(sys.executable, arguments, {**os.environ, DAMAGE_VARIABLE: damage})
