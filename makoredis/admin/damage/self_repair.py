"""A node that finds damage restarts itself with `--repair`, if the others can do without it.

Overwriting the key would not help: the block stays in its table, fails every backup, and stops the node when a
compaction meets it. The others are asked at their client ports, as the repair will ask them, so the decision is the
same at a start and while the node runs. A running node that cannot be spared goes on serving, and asks again.
Workers share a directory, so all of them are repaired together.
"""

import os
import sys
import time
from collections.abc import Iterator, Sequence
from contextlib import closing, suppress
from dataclasses import replace
from pathlib import Path
from threading import Thread
from types import TracebackType
from typing import Any

from makoredis.admin.common.wire import Address as Login
from makoredis.admin.common.wire import Refused, Wire, plain
from makoredis.admin.start.lookout import login_at
from makoredis.admin.start.member import LABELS, read_member, write_member
from makoredis.admin.start.stopping import Stopping
from makoredis.base import console
from makoredis.base.addresses import Address, read_address
from makoredis.base.errors import Fatal
from makoredis.cluster.settings import NodeSettings
from makoredis.server.acl import repair_login
from makoredis.server.config.config import Config
from makoredis.server.server import Server
from makoredis.storage.directory import worker_directories
from makoredis.storage.engine import LevelDbEngine
from makoredis.storage.errors import REPAIR_ADVICE, Damaged

ASK_SECONDS = 2.0
WAIT_SECONDS = 5.0
"""A node that cannot run waits so long for the others, which may be starting too; longer while one loads its data."""
ROUND_SECONDS = 0.5
_NO_ADMISSION = ("NOAUTH", "WRONGPASS", "NOPERM", "DENIED", "ERR")
_VOTING = ("leader", "voter", "witness")


class SelfRepair:
    """Surrounds a node's run. At its end the process may be replaced.

    Attributes:
        is_decided: whether the node stops to be repaired.
    """

    def __init__(
        self, words: list[str], config: Config, settings: NodeSettings, of_file: Sequence[Login], seeds: list[Address]
    ) -> None:
        """
        Args:
            words: the node's command line.
            of_file: the other nodes, if its file lists them.
            seeds: the addresses of `--join`.
        """
        self.is_decided = False
        self._words, self._config, self._settings = words, config, settings
        self._of_file, self._seeds = of_file, seeds
        self._directory = Path(config.directory)
        self._server: Server | None = None
        self._login: Login | None = None
        """At a node that has said that the others can do without this one."""
        self._refusals: list[str] = []
        """Of the last round."""
        self._thread: Thread | None = None
        self._due = 0.0
        self._is_reported = False
        self._noted: set[Address] = set()

    # -- in a running node

    def watch(self, server: Server) -> None:
        self._server = server
        server.polls.add(self._poll)

    def damage(self, error: BaseException | None = None) -> str:
        """What this process has found; empty: nothing."""
        engine = None if self._server is None else self._server.node.store.engine
        if isinstance(engine, LevelDbEngine) and engine.damage():
            return f"{engine.place}: {engine.damage()}"
        return f"{error.place}: {error.what}" if isinstance(error, Damaged) else ""

    def _poll(self) -> bool:
        server = self._server
        assert server is not None
        if server.node.now() < self._due or server.node.balancer.is_stopping:
            return False
        self._due = server.node.now() + ROUND_SECONDS
        self._note_members(server)
        if not self.damage() or (self._thread is not None and self._thread.is_alive()):
            return False
        if self._login is not None:
            self.is_decided = True
            Stopping(server, server.stop_event.set).begin()
            return True
        if self._thread is not None and not self._is_reported:
            self._is_reported = True
            console.log("error", f"{self.damage()}; {REPAIR_ADVICE}")
        self._thread = Thread(target=self._ask, name="self repair", daemon=True)
        self._thread.start()
        return False

    def _note_members(self, server: Server) -> None:
        """The members' addresses are in the store, which a later start may be unable to read."""
        node = server.node
        if self._of_file or node.transport is None or node.settings.id != self._settings.id:
            return
        known = node.client_addresses(has_tls=login_at(self._config, ("", 0)).tls is not None)
        others = {at for at in known.values() if at != known.get(node.settings.id)}
        if not others <= self._noted:
            self._noted = others
            with suppress(OSError, Damaged):
                if (member := read_member(self._directory)) is not None and not others <= {*member.seeds}:
                    member.seeds = [*sorted(others), *(each for each in self._seeds if each not in others)]
                    write_member(self._directory, member)

    # -- asking the others

    def decide(self) -> bool:
        """For a node that cannot run. It blocks."""
        deadline = time.monotonic() + WAIT_SECONDS
        while not self._ask() and time.monotonic() < deadline:
            if all(each.startswith(_NO_ADMISSION) for each in self._refusals):
                break
            if any(each.startswith("LOADING") for each in self._refusals):
                deadline = time.monotonic() + WAIT_SECONDS
            time.sleep(ROUND_SECONDS)
        self.is_decided = self._login is not None
        return self.is_decided

    def _ask(self) -> bool:
        """One round."""
        self._login, self._refusals = None, []
        with suppress(OSError, Damaged):
            workers = map(read_member, worker_directories(self._directory).values())
            own = {self._settings.id, *(each.node for each in workers if each is not None)}
            for login in () if self._settings.is_witness else self._logins():
                try:
                    with closing(Wire(login, ASK_SECONDS)) as wire:
                        status = _facts(plain(wire.ask(b"MAKO", b"STATUS")))
                except Refused as error:
                    self._refusals.append(str(error))
                    continue
                if status["cluster"] == self._settings.cluster and can_be_spared(status, own, self._up(login, status)):
                    self._login = login
                    return True
                self._refusals.append("it cannot be spared")
        return False

    def _up(self, login: Login, status: dict[str, Any]) -> set[int]:
        """The nodes that answer now. A leader takes a stopped one for live until an election timeout is over."""
        nodes = [each for each in map(_facts, status["nodes"]) if each["live"] != 0]
        texts = [(login.tls and each["client_tls_address"]) or each["client_address"] for each in nodes]
        places = {*(read_address(text) for text in texts if text), *((each.host, each.port) for each in self._of_file)}
        up = set()
        for host, port in places:
            with suppress(Refused), closing(Wire(replace(login, host=host, port=port), ASK_SECONDS)) as wire:
                up.add(_facts(plain(wire.ask(b"MAKO", b"STATUS", b"LOCAL")))["answered_by"])
        return up & {each["id"] for each in nodes}

    def _logins(self) -> Iterator[Login]:
        """As the configured user, then by the peers' secret."""
        member = None if self._of_file else read_member(self._directory)
        seeds = dict.fromkeys([] if member is None else [*member.seeds, *self._seeds])
        transport = None if self._server is None else self._server.node.transport
        secret = self._settings.secret if transport is None else transport.hello.secret
        for login in self._of_file or [login_at(self._config, seed) for seed in seeds]:
            yield replace(login, password=login.password or self._config.table["requirepass"])
            if secret:
                password = repair_login.password_of(secret).decode()
                yield replace(login, user=repair_login.NAME.decode(), password=password)

    # -- restarting

    def __enter__(self) -> "SelfRepair":
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        if isinstance(error, Fatal) and self.damage(error) and self.may_repair():
            self.decide()
        if not self.is_decided or self._login is None:
            return
        found = self.damage(error) or f"{self._directory}: a worker's data is damaged"
        console.log("error", f"{found}; this node restarts with --repair, and fetches its data from the other replicas")
        same_code = [] if Path(__file__).parents[3] == Path.cwd() else ["-P"]
        words = [*self._words, *(each for each in self._options(self._login) if each not in self._words)]
        login = {"MAKOREDIS_USER": self._login.user, "MAKOREDIS_PASSWORD": self._login.password}
        sys.stdout.flush()
        os.execve(sys.executable, [sys.executable, *same_code, "-m", "makoredis", *words], {**os.environ, **login})

    def may_repair(self) -> bool:
        """Not if a repair's new directory is damaged before it has run: the next would be too."""
        return self._server is not None or "--repair" not in self._words

    def _options(self, login: Login) -> list[str]:
        """The directory is put aside, so what it remembers of earlier command lines is repeated."""
        workers = worker_directories(self._directory)
        options = ["--repair"]
        if workers and not any(word.startswith("--workers") for word in self._words):
            options.append(f"--workers={max(workers)}")
        if self._of_file or (member := read_member(self._directory)) is None:
            return options
        assert self._settings.listen is not None
        options += [f"--join={login.place}", f"--peer-port={self._settings.listen[1]}"]
        stated = {"port": self._config.table.integer("port"), "announce-host": member.announce_host}
        stated |= {name: getattr(member, name) for name in LABELS}
        for name, value in stated.items():
            if value and not any(word.startswith(f"--{name}") for word in self._words):
                options.append(f"--{name}" if value is True else f"--{name}={value}")
        return options


def can_be_spared(status: dict[str, Any], own: set[int], up: set[int]) -> bool:
    """Whether each group has a majority, and the data, on other nodes that are up, by a leader's MAKO STATUS."""
    nodes = [_facts(each) for each in status["nodes"]]

    def has_quorum(roles: dict[int, str]) -> bool:
        voters = {node for node, role in roles.items() if role in _VOTING}
        others = voters & up - own
        return own.isdisjoint(roles) or (2 * len(others) > len(voters) and any(roles[n] != "witness" for n in others))

    shards = [_facts(each) for each in status["shards"]]
    groups = [{each["id"]: each["role"] for each in nodes}]
    groups += [{each["node"]: each["role"] for each in map(_facts, shard["replicas"])} for shard in shards]
    is_changing = any(shard["is_changing"] for shard in shards) or _facts(status["placement"])["moves"]
    is_current = status["leader"] == status["answered_by"] and status["is_committed"] and not is_changing
    return bool(is_current) and not own.isdisjoint(groups[0]) and all(map(has_quorum, groups))


def _facts(reply: Any) -> dict[str, Any]:
    """A map, which RESP2 has as a list."""
    return dict(zip(reply[::2], reply[1::2]))
