"""A deployment, its settings and its faults, all from one seed. Subclasses add the clients and check what they saw.

After the faults comes peace, in which every client must be answered, the replicas catch up, and nothing is left over.
"""

import ast
import sys
from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager, suppress
from functools import cache, partial
from importlib.machinery import ExtensionFileLoader
from itertools import count
from math import inf
from random import Random
from traceback import format_exc
from typing import Any
from unittest.mock import patch

from makoredis.base.errors import ClientError, Retryable
from makoredis.base.ids import NodeId
from makoredis.cluster.membership.members import notes_of
from makoredis.consensus.core import ElectionRule
from tests.sim.cluster import verifying
from tests.sim.cluster.node import EPOCH_US, Process
from tests.sim.cluster.restarts import RestartChecker
from tests.sim.cluster.sockets import ClientSocket
from tests.sim.cluster.world import MS, Client, Connection, Network
from tools.server_command import ROOT

MOMENT_US = 20 * MS
"""Clients that speak together do so at multiples of this."""
PATIENCE_MS = 20_000
CLOCKS_DIFFER_MS = 250
SHARDS_MAX = 5
LIMITS: dict[str, tuple[float, ...]] = {
    "block_capture.PARTNERS_MAX": (0,),
    "blocks.SMALL_BYTES": (60, 400),
    "blocks.WORN_SHARE": (1, 100),
    "chunked_stream.PIECE_BYTES": (300, 1000),
    "distance.FAR_SECONDS": (0,),
    "distance.SAMPLES": (1,),
    "fetching.RUNS_MAX": (1, 2),
    "history.CHANGES_MAX": (1, 5),
    "history.KEYS_MAX": (1, 3),
    "history.LAG_MAX_US": (0,),
    "home_last.LOANS_MAX": (1, 2),
    "homes.HOT_COUNT": (0, 40, 10**9),
    "homes.RIVAL_SHARE_MAX": (1.0,),
    "limits.COMMANDS_MAX": (1, 3),
    "limits.LOGGED_BYTES_MAX": (10, 100),
    "limits.PIPELINE_SECONDS_MAX": (-1,),
    "limits.REPLY_BYTES_MAX": (10, 200),
    "limits.REQUEST_BYTES_MAX": (40, 300),
    "limits.SECONDS_MAX": (-1,),
    "loader.SNAPSHOT_CHUNK_BYTES": (300, 3000),
    "log_owner.ENTRY_TRANSACTIONS_WAIT": (1, 4),
    "member.BYTES_MAX": (100, 1000),
    "member.NAMES_MAX": (2, 8),
    "member.SETBACKS_MAX": (0, 2),
    "reactor.OUTPUT_BYTES_PAUSE": (10, 300),
    "reactor.READ_BYTES": (20, 200),
    "reactor.REPLY_BYTES_MAX": (100, 3000),
    "reactor.REQUESTS_PER_LOOK": (1, 3),
    "replica.STEP_EFFECTS": (1, 5),
    "rounds.PATIENCE": (0,),
    "router.FETCHED_STEPS_MAX": (2, 4),
    "router.REDIRECTIONS_MAX": (0, 1),
    "scheduler.GROWTHS_MAX": (0, 1),
    "scheduler.NAMES_PER_TURN": (1, 5),
    "scheduler.SECONDS_MAX": (-1,),
    "slot_migration.BATCH_KEYS": (1, 3),
    "slot_migration.SCAN_KEYS": (1, 3),
    "timing.LOGGED_EXCESS_BYTES": (-1000, -50),
    "timing.LONG_BYTES": (10, 60),
    "timing.PLACES_PATIENCE_US": (0,),
    "undecided.REFUSED_MAX": (2, 10),
    "values.ELEMENTS_PER_CHANGE": (0,),
    "values.WEIGHT_MIN": (0, 2),
    "write_times.WRITES_MAX": (2, 20),
}
"""By module and name, what may be much lower in a run, so that it is reached."""


def set_limit(stack: ExitStack, name: str, value: float) -> bool:
    """Sets a constant of a module, wherever that is in the package, and the copies that others have imported.

    Returns False for one that the compiler has inlined.
    """
    module_name, constant = name.split(".")
    modules = [each for key, each in sys.modules.items() if key.startswith("makoredis.") and constant in vars(each)]
    homes = [each for each in modules if each.__name__.endswith(f".{module_name}")]
    if len(homes) != 1:
        raise LookupError(f"{name} in LIMITS has moved or is gone")
    is_compiled = isinstance(homes[0].__spec__.loader, ExtensionFileLoader)
    if is_compiled and f"\n{constant}: Final" in source_of(homes[0].__name__):
        return False
    real = vars(homes[0])[constant]
    for each in modules:
        if each is homes[0] or (vars(each)[constant] is real and constant in imported_names(each.__name__)):
            stack.enter_context(patch.object(each, constant, value))
    return True


@cache
def source_of(module: str) -> str:
    path = ROOT / module.replace(".", "/")
    return (path / "__init__.py" if path.is_dir() else path.with_suffix(".py")).read_text(encoding="utf-8")


@cache
def imported_names(module: str) -> set[str]:
    statements = ast.parse(source_of(module)).body
    return {alias.name for each in statements if isinstance(each, ast.ImportFrom) for alias in each.names}


class SlowSocket(ClientSocket):
    """Takes and gives less than there is, now and then."""

    def __init__(self, process: Process, on_data: Callable[[bytes], None], rng: Random) -> None:
        super().__init__(process, on_data)
        self.rng = rng
        self.slowness = rng.choice((0.0, 0.0, 0.2))

    def recv(self, size: int) -> bytes:
        return super().recv(min(size, self.rng.randint(1, 100)) if self.rng.random() < self.slowness else size)

    def send(self, data: bytes) -> int:
        return super().send(data[: self.rng.randint(0, 30)] if self.rng.random() < self.slowness else data)


def connect(process: Process, on_data: Callable[[bytes], None], rng: Random) -> Connection:
    return Connection(SlowSocket(process, on_data, rng))


def draw_settings(rng: Random) -> dict[str, Any]:
    """The number of nodes (one is a standalone node), and fields of `NodeSettings`."""
    return {
        "size": rng.choice((1, 3, 3, 3, 3, 3, 4, 5)),
        "shards": rng.randint(1, 4),
        "election_rule": rng.choice(list(ElectionRule)),
        "is_synchronous": rng.random() < 0.15,
        "lease_reads": rng.random() < 0.85,
        "spreads_leaders": rng.random() < 0.6,
        "quiesce_seconds": rng.choice((0.0, 1.0)),
        "log_bytes_per_checkpoint": rng.choice((3000, 30_000, 1 << 26)),
        "log_bytes_keep": rng.choice((1000, 20_000, 1 << 26)),
        "fast_path": rng.choice(("never", "never", "never", "never", "always", "adaptive")),
    }


class World(Network):
    """One run."""

    milliseconds = 1500
    """How long the faults last, unless `run` is told otherwise."""
    think_ms = 5
    """The mean pause between two transactions of a client that has no other."""

    def __init__(self, seed: int, shards: int | None = None, **focus: Any) -> None:
        """
        Args:
            shards: so many at first, instead of one to four as the seed says.
            focus: other results of `draw_settings` that are not left to chance.
        """
        self.seed = seed
        self.settings = draw_settings(Random(f"settings {seed}")) | focus | ({"shards": shards} if shards else {})
        super().__init__(f"faults {seed}", **self.settings)
        self.is_over = False
        self.answered = 0
        self.low: list[str] = []
        self.events: Counter[str] = Counter()
        """Faults, restarts, checkpoints, installed snapshots and added shards."""
        self.clients: list[Any] = []
        self.togetherness = self.rng.choice((0.1, 0.5, 0.95))
        """How often clients speak at the same moments."""
        self.fault_ms = self.rng.choice((60, 200, 400))
        """The longest time between two faults."""
        self._removed: set[NodeId] = set()
        self._restarts: dict[Process, RestartChecker] = {}
        for process in self.processes.values():
            process.disk_us = self.rng.choice(((100, 2_000), (1_000, 20_000)))
            process.turn_us = self.rng.choice(((10, 300), (100, 2_000), (500, 5_000)))
        self._set_clocks()
        self._draw_archive(Random(f"archive {seed}"))
        self._comparing = Random(f"comparisons {seed}")
        if self._comparing.random() < 0.3:
            self._compare_later()

    def _draw_archive(self, rng: Random) -> None:
        """A continuous backup exists from the start, or never, or the nodes learn of it one by one among the faults."""
        self.archive = rng.choice(("never", "never", "never", "always", "later"))
        for process in self.processes.values():
            process.is_archived = self.archive == "always"
            if self.archive == "later":
                self.clock.after(rng.randint(0, self.milliseconds * MS) + 500 * MS, process.begin_archiving)

    def _compare_later(self) -> None:
        """Replicas are also compared among the faults, and must never be found to differ."""
        self.clock.after(self._comparing.randint(200, 1500) * MS, self._compare_later)
        for process in self.up() if not self.is_over else ():
            verifying.start_where_led(process, b"%d" % self.clock.now)

    def delay_us(self, sender: NodeId, to: NodeId) -> int:
        return self.rng.randint(50, 1_500) + self.slow.get((sender, to), 0)

    def crashed(self, process: Process) -> None:
        self.events["restarts"] += 1
        self._count_work(process)
        for client in self.clients:
            client.crashed(process)

    def turned(self, process: Process) -> None:
        if process not in self._restarts:
            self._restarts[process] = RestartChecker(process)
        self._restarts[process].look()
        assert not (problems := process.node.verifier.problems()), f"the replicas differ: {problems}"

    def now_ms(self) -> int:
        return (EPOCH_US + self.clock.now) // MS

    def pick(self, rng: Random) -> Process | None:
        """A node that is up; where clients do much together, often the same."""
        up = self.up()
        return rng.choice(up[:1] if rng.random() < self.togetherness - 0.3 else up) if up else None

    def run(self, milliseconds: int = 0) -> None:
        """Raises: AssertionError that names the seed."""
        with self._low_limits():
            try:
                for process in self.processes.values():
                    process.start()
                self._settle(self.is_led)
                self.clients = self._make_clients()
                self._disturb(self.clock.now + (milliseconds or self.milliseconds) * MS)
                self._make_peace()
                assert not self._left(), self._left()
                self._check()
                verifying.check(self)
            except AssertionError as error:
                raise AssertionError(f"seed {self.seed}: {str(error) or format_exc(limit=-4)}") from error
        for process in self.processes.values():
            self._count_work(process)
        self.events["loaded checkpoints"] = sum(each.count for each in self._restarts.values())
        self.events["added shards"] = self._last_shard() - self.settings["shards"]

    def story(self) -> str:
        """What it was like."""
        return f"{self.settings} archive {self.archive} answered {self.answered} {dict(self.events)} {self.low}"

    def _make_clients(self) -> list[Any]:
        raise NotImplementedError

    def _await_answers(self) -> None:
        raise NotImplementedError

    def _check(self) -> None:
        raise NotImplementedError

    @contextmanager
    def _low_limits(self) -> Iterator[None]:
        """Some are. With short pieces and a small window, messages between nodes pass each other."""
        with ExitStack() as stack:
            set_limit(stack, "blocks.BLOCK_KEYS", Random(f"blocks {self.seed}").choice((1, 3, 8, 512)))
            for name, values in LIMITS.items():
                rng = Random(f"{name.partition('.')[2]} {values} {self.seed}")  # independent of the other entries
                if rng.random() < 0.25 and set_limit(stack, name, rng.choice(values)):
                    self.low.append(name)
            if "chunked_stream.PIECE_BYTES" in self.low:
                self.window_bytes = 1000
            yield

    def _count_work(self, process: Process) -> None:
        keepers = process.node.keepers
        self.events["checkpoints"] += keepers.count()
        self.events["snapshots"] += sum(each.receiver.installed_count for each in keepers.of.values())

    # -- faults

    def _disturb(self, end_us: int) -> None:
        faults = self._draw_faults() or [self._relieve]
        while self.clock.now < end_us:
            self.run_until(self.clock.now + self.rng.randint(5, self.fault_ms) * MS)
            fault = self.rng.choice((self._relieve, self.rng.choice(faults)))
            self.events[fault.__name__] += 1
            fault()

    def _draw_faults(self) -> list[Callable[[], None]]:
        """Those of this run."""
        return [fault for fault in self._faults() if self.rng.random() < 0.5]

    def _faults(self) -> list[Callable[[], None]]:
        of_any = [self._crash_one, self._pause, self._set_clocks, self._save, self._add_shard, self._move_slots]
        of_clusters = [
            self._crash_all,
            self._isolate,
            self._break_connection,
            self._slow_down,
            self._transfer,
            self._remove_member,
        ]
        return of_any + (of_clusters if len(self.members) > 1 else [])

    def _relieve(self) -> None:
        reliefs = (self._restart, self._resume, self.heal) + (self._add_members,) * bool(self._removed)
        self.rng.choice(reliefs)()

    def _any_up(self) -> list[Process]:
        """One node that is up, if there is one."""
        return self.rng.sample(self.up(), min(1, len(self.up())))

    def _command(self, text: str) -> None:
        """An operator's, through any node. It may be refused."""
        for process in self._any_up():
            Client(process, [text.encode().split()])

    def _crash_one(self) -> None:
        for process in self._any_up():
            process.crash()

    def _crash_all(self) -> None:
        for process in self.up() if self.rng.random() < 0.2 else ():
            process.crash()

    def _restart(self) -> None:
        down = [process for process in self.processes.values() if not process.is_up]
        if down:
            self.rng.choice(down).start()

    def _pause(self) -> None:
        for process in self._any_up():
            process.pause()

    def _resume(self) -> None:
        for process in self.up():
            process.resume()

    def _isolate(self) -> None:
        one = self.rng.choice(self.members)
        for other in self.node(one).peers():
            if self.rng.random() < 0.8:
                ways = self.rng.choice(([(one, other)], [(other, one)], [(one, other), (other, one)]))
                self.cut(*ways, is_noticed=self.rng.random() < 0.7)

    def _break_connection(self) -> None:
        for process in self._any_up():
            process.hang_up(self.rng.choice(process.peers()))

    def _slow_down(self) -> None:
        sender, to = self.rng.sample(self.members, 2)
        self.slow[sender, to] = self.rng.choice((20, 100, 700)) * MS

    def _set_clocks(self) -> None:
        for process in self.processes.values():
            process.skew_us = self.rng.choice((0, self.rng.randint(0, CLOCKS_DIFFER_MS // 2 * MS)))

    def _transfer(self) -> None:
        led = [(each, group) for each in self.up() for group in each.node.shards.groups.values() if group.is_leader]
        if led:
            process, group = self.rng.choice(led)
            process.deliver(partial(_try_transfer, group, self.rng.choice(process.peers())))

    def _save(self) -> None:
        self._command("BGSAVE")

    def _last_shard(self) -> int:
        return max(max(process.node.shards.groups) for process in self.processes.values())

    def _add_shard(self) -> None:
        if self._last_shard() < SHARDS_MAX:
            self._command(f"MAKO ADDSHARD {self._last_shard() + 1}")

    def _move_slots(self) -> None:
        first, last = sorted(self.rng.sample(range(16384), 2))
        self._command(f"MAKO MOVE SLOTS {first} {last} TO {self.rng.randint(1, self._last_shard())}")

    def _remove_member(self) -> None:
        """The last node. Its clients stay."""
        self._removed.add(self.members[-1])
        self._command(f"MAKO REMOVE {self.members[-1]} NOWAIT")

    def _add_members(self) -> None:
        for node in self._removed:
            host, port = self.node(node).settings.listen
            self._command(f"MAKO ADD {node} {host}:{port}")

    # -- peace

    def _make_peace(self) -> None:
        self.is_over = True
        self.heal()
        self._resume()
        for process in self.processes.values():
            if not process.is_up:
                process.start()
        self.run_until(self.clock.now + 100 * MS)  # clients that have lost their node connect again
        self._await_answers()
        for process in self.processes.values():
            process.node.shards.freshness.read_at = inf  # as if somebody read there: idle shards follow the others
        self._settle(lambda: not self._left())

    def _settle(self, is_done: Callable[[], bool]) -> None:
        """Goes on until something is so, or has had time enough to be."""
        latest = self.clock.now + PATIENCE_MS * MS
        for step in count():
            if is_done() or self.clock.now >= latest:
                return
            if step % 10 == 0:
                self._operate()
            self.run_until(self.clock.now + 50 * MS)

    def _operate(self) -> None:
        """Repeats the operator's commands that have had no effect."""
        if self._removed and self._lacks_voters():
            self._add_members()

    def _left_of_members(self) -> list[str]:
        lacks_shards = any(len(self.holders(group)) < len(self.members) for group in self._all_groups())
        return ["a node lacks a shard"] * lacks_shards + ["a node has no vote"] * self._lacks_voters()

    def _all_groups(self) -> list[int]:
        return self.up()[0].node.shards.all_groups()

    def _lacks_voters(self) -> bool:
        found = [core.status().configuration for process in self.up() for core in process.node.cores().values()]
        return any(each.voters != self._voters() or notes_of(each).goal for each in found)

    def _voters(self) -> tuple[NodeId, ...]:
        return self.members

    def _left(self) -> list[str]:
        """What is unfinished."""
        nodes = [process.node for process in self.processes.values()]
        if any(node.shards.all_groups() != self._all_groups() for node in nodes):
            return ["the nodes have different shards"]
        left = ["not all groups are led"] * (not self.is_led()) + self._left_of_members()
        for number in self._all_groups():
            indexes = {process.group(number).applied_index for process in self.holders(number)}
            left += [f"a node is behind in group {number}"] * (len(indexes) > 1)
        watermarks = [ts for node in nodes for _, ts in node.shards.knowledge.watermarks.values()]
        for node in nodes:
            shards, name = node.shards, f"node {node.settings.id}"
            for number, group in node.shards.groups.items():
                if getattr(group, "participant", None) is not None:
                    status = group.participant.status()
                    counts = {name: status[name] for name in ("pending", "prepared", "locks", "waiting", "outcomes")}
                    left += [f"group {number}: {counts}"] * any(counts.values())
                    table = group.participant.space.slot_table
                    left += [f"shard {number} has slots to move"] * bool(table and table.goals)
            left += [f"{name} coordinates"] * bool(len(shards.coordinator))
            left += [f"{name} changes its shards"] * node.resizer.is_busy()
            left += [f"{name} lacks a watermark"] * bool({*shards.slots.shards} - {*shards.knowledge.watermarks})
            left += [f"{name} shows what is old"] * (shards.snapshot.ts < max(watermarks, default=0))
            snapshot = shards.snapshot
            is_late = any(each.ts < min(snapshot.ts, each.complete_to) for each in snapshot.local.values())
            left += [f"{name} has a replica behind its snapshot"] * is_late
        return left


def _try_transfer(group: Any, target: NodeId) -> None:
    with suppress(Retryable, ClientError):
        group.transfer_leadership(target)
