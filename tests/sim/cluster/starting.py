"""Runs the real command line of a simulated node, up to the opening of its store: for a join, and for a repair.

Such a start blocks while it talks to other nodes. It is therefore a greenlet, which only events of the simulated clock
resume. A usual start needs none of that, and `Process.start` asks the decision directly.
"""

import os
import shutil
from contextlib import ExitStack, nullcontext
from dataclasses import replace
from functools import partial
from itertools import count
from math import ceil
from types import SimpleNamespace
from unittest.mock import patch

import yaml
from greenlet import getcurrent, greenlet

from makoredis import command_line
from makoredis.base.config import ConfigError
from makoredis.base.errors import Fatal
from makoredis.boot.damage import self_repair
from makoredis.boot.join import joining
from makoredis.boot.setup import member
from makoredis.boot.start import peer_calls
from makoredis.client import wire
from tests.sim.cluster.sockets import ClientSocket, Epoll, PeerSocket
from tests.sim.cluster.system import System
from tests.sim.cluster.world import Connection
from tests.sim.rows import Rows

POLL_SECONDS = 0.005


class Start:
    """One run of `makoredis`. It stands for the process until that serves, has refused, or is killed.

    Attributes:
        outcome: what the decision has returned.
        refusal: the error with which the command has ended.
    """

    def __init__(self, process, *words, damage=""):
        """Without `--join`, the node has a file that lists all nodes. `damage` is passed on by its predecessor."""
        assert not process.is_up
        self.process, self.files, self.listener, self.epoll = process, {}, None, None
        self.outcome = self.refusal = None
        process.stalled_us = 0
        self._fds, self._waits, self._serves = count(3), 0, False
        self._words = [*self._usual_words(is_listed="--join" not in words), *map(str, words)]
        self._task = greenlet(partial(self._run, damage))
        self.world.strangers[self.id] = self
        System.processes.append(self)
        self._resume(self._task.switch)

    def __getattr__(self, name):
        return getattr(self.process, name)

    @property
    def is_running(self):
        return not self._task.dead

    def remove(self):
        """Kills it."""
        if self.is_running:
            self._resume(self._task.throw)

    def _usual_words(self, is_listed):
        (host, peer_port), words = self.settings.listen, ["--dir", str(self.folder)]
        if not is_listed:
            return [*words, "--bind", host, "--port", str(self.id), "--peer-port", str(peer_port)]
        nodes = {
            f"n{at}": {"id": at, "host": each.settings.listen[0], "port": at, "peer_port": peer_port}
            for at, each in self.world.processes.items()
        }
        (file := self.folder.with_suffix(".yml")).write_text(yaml.safe_dump({"nodes": nodes}))
        return [str(file), "--node", f"n{self.id}", *words]

    def _run(self, damage):
        os.environ[self_repair.DAMAGE_VARIABLE] = damage  # the command removes it before it waits
        try:
            command_line._run_node(self._words, *command_line._read(self._words))
        except (ConfigError, Fatal) as error:
            self.refusal = error
            self.log("error", str(error))

    def _resume(self, switch):
        running, System.current, self._task.parent = System.current, self, getcurrent()
        self._waits += 1
        System.install()
        with ExitStack() as stack:
            for double in self._doubles():
                stack.enter_context(patch.object(*double))
            switch()
        if not self.is_running:
            self._end()
        System.current = running

    def _doubles(self):
        """Leaves out the signals and the client ports, which a simulated node does not have."""
        no_ports = lambda *_: nullcontext()  # noqa: E731
        return [
            *((module, "holding_ports", no_ports) for module in (command_line, joining, self_repair)),
            (command_line, "_stopped_by_sigterm", nullcontext),
            (command_line, "_decide", partial(self._decide, command_line._decide)),
            (command_line, "configured", self._configured),
            (command_line, "serve", self._serve),
            (joining, "check_free", lambda *_: None),
            (self_repair, "begin_log", lambda _: None),
            (peer_calls, "select", SimpleNamespace(poll=lambda: _Poll(self))),
            (wire.Address, "connect", lambda address, seconds: _Socket(self, address.port, seconds)),
        ]

    def _decide(self, decide, *facts):
        self.outcome = decide(*facts)
        return self.outcome

    def _configured(self, options, file, node, joined):
        """The world has made the settings, except for those that a join brings."""
        config, real = member.configured(options, file, node, joined)
        assert real.id == self.id, "a simulated node cannot change its id, because that is its address"
        if joined is not None:
            taken = {name: getattr(real, name) for name in ("members", "has_joined", "addresses", "invitation")}
            self.process.settings = replace(self.settings, **taken)
        return config, self.settings

    def _serve(self, *_, **__):
        self._serves = True
        return 0

    def _end(self):
        del self.world.strangers[self.id]
        for file in list(self.files.values()):
            if isinstance(file, PeerSocket):
                file.reset()
        for aside in self.folder.parent.glob(f"{self.folder.name}.*"):
            aside.unlink() if aside.is_file() else shutil.rmtree(aside)
        self.folder.mkdir(exist_ok=True)
        if not (self.folder / "db").exists():
            self.process.rows = Rows(f"node {self.id}")
        if self._serves and self.free_bytes:
            self.process.start()

    # -- for `system` and the sockets

    @property
    def is_up(self):
        return self.listener is not None and not self.listener.is_closed

    def log(self, level, text):
        self.lines.append(f"{self.world.clock.now / 1e6:.3f} {level}: {text}")

    def open_file(self, file):
        self.files[fd := next(self._fds)] = file
        return fd

    def notify(self, fd):
        if self.epoll is not None:
            self.epoll.candidates[fd] = None
            if self.is_up:
                self._wake_after(0)

    def stall(self, seconds):
        self._wake_after(seconds)
        self._task.parent.switch()

    def _wake_after(self, seconds):
        """Ends the present wait, unless that has ended by then."""
        waits = self._waits

        def wake():
            if waits == self._waits and self.is_running:
                self._resume(self._task.switch)

        self.world.clock.after(max(100, ceil(seconds * 1e6)), wake)


class _Poll(Epoll):
    def poll(self, milliseconds):
        self.process.stall(0 if self.ready() else milliseconds / 1000)
        return self.ready()


class _Socket:
    """The blocking end of a connection to a node's client port, which is its number."""

    def __init__(self, start, port, seconds):
        self._start, self._seconds, self._input = start, seconds, bytearray()
        self._node = start.world.processes.get(port)
        if self._node is None or not self._node.is_up:
            raise ConnectionRefusedError
        self._far = ClientSocket(self._node, self._input.extend)
        self._far.getpeername = self.getsockname
        Connection(self._far)

    def getsockname(self):
        return self._start.settings.listen

    def settimeout(self, seconds):
        self._seconds = seconds

    def sendall(self, data):
        if data:
            self._far.feed(data)

    def recv(self, size):
        for _ in range(ceil(self._seconds / POLL_SECONDS)):
            if self._input or not self._node.is_up or self._far.files is not self._node.files:
                data, self._input[:] = bytes(self._input), b""
                return data
            self._start.stall(POLL_SECONDS)
        raise TimeoutError

    def close(self):
        self._far.feed(b"")


def join(process, seed):
    """Starts a new node with `--join`, at the member `seed`."""
    zone = process.settings.labels[process.id].zone
    return Start(process, "--join", f"{seed.settings.listen[0]}:{seed.id}", *["--zone", zone] * bool(zone))
