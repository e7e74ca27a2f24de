"""One simulated node through all its lives. It is opened and run as `makoredis.command_line` does it, on `system`."""

import shutil
import sys
import tempfile
from collections.abc import Callable
from dataclasses import replace
from functools import partial
from itertools import count
from math import ceil, inf
from pathlib import Path
from random import Random
from typing import Any

from makoredis.base.ids import NodeId
from makoredis.boot.setup.decision import settings_to_open
from makoredis.cluster.log.hold import Hold
from makoredis.cluster.node import open_node
from makoredis.cluster.settings import NodeSettings
from makoredis.server.config.config import Config
from makoredis.server.config.parameters import Hooks
from makoredis.server.server import Server
from makoredis.storage.errors import Damaged
from tests.recount import check_counts
from tests.sim.cluster.disk import SimulatedDisk
from tests.sim.cluster.sockets import READABLE, Idle, PeerSocket
from tests.sim.cluster.system import System
from tests.sim.rows import Rows

EPOCH_US = 1_700_000_000_000_000
"""Wall clock at simulated time 0."""
BOOT_US = 1_000_000_000
"""Monotonic clocks at simulated time 0."""
FREE_BYTES = 1 << 40
PEER_PORT = 7100
NEVER = 1 << 62


def settings_for(node: NodeId, nodes: tuple[NodeId, ...], **settings: Any) -> NodeSettings:
    """Of a file that names these nodes. A single one is standalone. A node's port for clients is its number."""
    common = NodeSettings(node, members=nodes, disk_free_bytes_min=1, disk_ballast_bytes=0)
    if len(nodes) > 1:
        addresses = {each: (f"127.0.1.{each}", PEER_PORT) for each in nodes}
        clients = {each: (host, each) for each, (host, _) in addresses.items()}
        common = replace(common, addresses=addresses, clients=clients, listen=addresses[node], tick_seconds=0.05)
    return replace(common, **settings)


class Killed(BaseException):
    """Ends the turn of a node that has crashed while it was paused in that turn."""


class Process:
    """A node's life: crashes, pauses, and a turn whenever a file is ready or something is due."""

    def __init__(self, world: Any, settings: NodeSettings) -> None:
        self.world = world
        self.settings = settings
        self.id = settings.id
        self.rng = Random(world.rng.random())
        self.folder = Path(tempfile.mkdtemp(prefix="makoredis-sim-"))
        self.rows = Rows(f"node {self.id}")
        self.is_up = self.is_paused = False
        self.turn_us = (10, 300)
        """From an event to the turn that handles it."""
        self.disk_us = (100, 2_000)
        """How long a write takes."""
        self.write_bytes_max = inf
        """One write takes about this much from the queue."""
        self.skew_us = 0
        """How far its wall clock is ahead."""
        self.free_bytes = FREE_BYTES
        self.is_archived = False
        """Whether it starts with a continuous backup, which changes how a leader takes over."""
        self.durability = "sync"
        self.parameters: dict[str, str] = {}
        """Set at each start."""
        self.hear_log_starts: Any = None
        """Stands for a start's wait for the leaders' calls; None: no leader calls."""
        self.lines: list[str] = []
        """Its log."""
        self.error: AssertionError | None = None
        self.epoll: Any = None
        self.listener: PeerSocket | None = None
        System.processes.append(self)

    # -- life

    def start(self) -> None:
        self.files: dict[int, Any] = {}
        self.actions: list[Callable[[], object]] = []
        self.stalled_us = self._pause_us = 0
        self._is_within_turn = False
        self._fds = count(3)
        self._turn_at = NEVER
        self._is_woken = self.is_paused = False
        System.current = self
        System.install()
        config = Config()
        config.set_many(list(self.parameters.items()), Hooks({}, {}))
        settings = settings_to_open(self.folder, self.settings)
        load = partial(
            open_node, self.folder, self.durability, config.databases, config.data, self.lines.append, settings
        )
        self.server: Any = Server(config, partial(load, hear=self.hear_log_starts))
        self.node: Any = self.server.node
        System.install()
        self.is_up = True
        if self.is_archived:
            self.begin_archiving()
        self.node.connect(self.server.reactor)
        if self.node.transport is not None:  # simulated sockets have no owner in /proc
            self.node.transport.callers._admits = lambda sock: True
        self._own_fd = self.open_file(self)
        self.server.reactor.watch(self._own_fd, READABLE, self._run_actions)
        self._timer = self.server.timer.run()
        self._timer.send(None)
        self.wake()

    def crash(self) -> None:
        System.current = self
        self.is_up = False
        self.node.disk.crash()
        for file in list(self.files.values()):
            if isinstance(file, PeerSocket):
                file.reset()
        self._release()
        self.world.crashed(self)

    def remove(self) -> None:
        """The simulation is over."""
        if self.is_up:
            System.current, self.is_up = self, False
            for space in self.node.spaces() if self.error is None else ():
                check_counts(space)
            self._release()
        shutil.rmtree(self.folder)

    def wipe(self) -> None:
        """Loses its disk while it is down."""
        assert not self.is_up
        shutil.rmtree(self.folder)
        self.folder.mkdir()
        self.rows = Rows(f"node {self.id}")

    def _release(self) -> None:
        """Closes the real files, as the kernel would."""
        self._timer.close()
        self.node.verifier.close()
        self.node.keepers.close()
        self.node.store.directory.close()

    def pause(self) -> None:
        self.is_paused = True

    def work(self, duration_us: int) -> None:
        """Blocks the node's loop with work that uses CPU time."""
        self.pause()
        self.node.keepalives.watch(self.world.clock.now + duration_us)
        self.world.clock.after(duration_us, self.resume)

    def pause_within_turn(self, duration_us: int) -> None:
        """Pauses the node when it next reads a client's socket. The world's events run meanwhile, inside that call."""
        self._pause_us = duration_us

    def before_read(self) -> None:
        if not self._pause_us:
            return
        files, end_us, self._pause_us = self.files, self.world.clock.now + self._pause_us, 0
        self._is_within_turn = True
        self.world.run_until(end_us)
        if files is not self.files or not self.is_up:
            raise Killed
        System.current, self._is_within_turn = self, False

    def resume(self) -> None:
        if self.is_paused:
            self.is_paused = self._is_woken = False
            self.wake()

    def fill_disk(self) -> None:
        """It refuses writes from now on."""
        self.free_bytes = 0
        System.current = self
        self.node.full_disk.look(self.node.now())

    def begin_archiving(self) -> None:
        """No archiver fetches anything, so its hold has lapsed, and logs are truncated as usual."""
        self.is_archived = True
        if self.is_up:
            self.node.keepers.retention.holds.setdefault("simulated", Hold(0, has_lapsed=True))
            self.node.shards.roster.is_archived = True

    def hang_up(self, peer: NodeId) -> None:
        """The connection that this node has dialled to a peer breaks."""
        for file in list(self.files.values()) if self.is_up else ():
            if isinstance(file, PeerSocket) and file.peer == peer:
                file.reset()

    def deliver(self, action: Callable[[], object]) -> None:
        """Has something done in the node's next turn."""
        if self.is_up:
            self.actions.append(action)
            self.notify(self._own_fd)

    # -- what tests look at

    def group(self, number: int = 1) -> Any:
        """This node's replica of a shard; 0: of the metadata group."""
        return self.node.shards.groups[number]

    def has_group(self, number: int = 1) -> bool:
        return number in self.node.shards.groups

    def peers(self) -> list[NodeId]:
        return [node for node in self.world.processes if node != self.id]

    # -- for `system`

    def uptime_us(self) -> int:
        return BOOT_US + self.world.clock.now + self.stalled_us

    def wall_us(self) -> int:
        return EPOCH_US + self.world.clock.now + self.stalled_us + self.skew_us

    def stall(self, seconds: float) -> None:
        """Time passes within a turn, or while the node loads. The world stands still, so its clocks get ahead."""
        self.stalled_us += int(seconds * 1e6)
        for file in list(self.files.values()):
            if isinstance(file, SimulatedDisk):
                file.finish()

    def synced(self) -> None:
        """The loop has written to the disk by itself. That takes no time here."""

    def log(self, level: str, text: str) -> None:
        self.lines.append(f"{self.world.clock.now / 1e6:.3f} {level}: {text}")
        if level == "error" and self.error is None:
            cause = sys.exception()  # perhaps a client's check, which the node has caught
            self.error = AssertionError(f"node {self.id}: {cause}: {text}")

    def open_file(self, file: Any) -> int:
        fd = next(self._fds)
        self.files[fd] = file
        return fd

    def notify(self, fd: int) -> None:
        """A file may have become ready."""
        if self.is_up:
            self.epoll.candidates[fd] = None
            self.wake()

    def events(self) -> int:
        """The process is the file that `deliver` makes ready."""
        return READABLE if self.actions else 0

    # -- turns

    def _run_actions(self, event: int) -> None:
        actions, self.actions = self.actions, []
        for action in actions:
            action()

    def wake(self) -> None:
        """A turn follows soon."""
        if not self._is_woken:
            self._is_woken = True
            self._turn_after(self.rng.randint(*self.turn_us))

    def _turn_after(self, delay_us: int) -> None:
        self._turn_at = self.world.clock.now + delay_us
        self.world.clock.after(delay_us, self._turn_if_due)

    def _turn_if_due(self) -> None:
        if self.world.clock.now == self._turn_at and self.is_up and not (self.is_paused or self._is_within_turn):
            self.turn()

    def turn(self) -> None:
        """Runs the reactor up to its next wait, and the timer if it is due."""
        System.current, timer = self, self.server.timer
        self._is_woken, self.epoll.has_polled = True, False
        self._turn_at = NEVER
        seconds = inf
        try:
            self.server.reactor.run().send(None)
        except Idle as idle:
            seconds = idle.seconds
        except Killed:
            return
        except Damaged as error:
            self.world.damaged(self, error)
            return
        has_ticked = timer.run_if_due()
        self._is_woken = False
        if self.error is not None:
            raise self.error
        self.world.turned(self)
        seconds = min(seconds, timer.seconds_left())
        if has_ticked or not seconds or self.epoll.ready():
            self.wake()
        else:
            self._turn_after(ceil(seconds * 1e6))
