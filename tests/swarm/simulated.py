"""The driver of `make sim`: whole servers and the real tools, on the operating system of `tests.sim.cluster`."""

import os
import shutil
import socket
import sys
from collections import Counter
from contextlib import ExitStack, contextmanager
from copy import copy
from dataclasses import replace
from functools import cache, partial
from importlib import import_module
from math import inf
from pathlib import Path
from pkgutil import walk_packages
from types import SimpleNamespace
from unittest.mock import patch

from greenlet import getcurrent

import makoredis
from makoredis.admin.ctl import makoctl, options
from makoredis.admin.tools import follow, rdb_tool
from makoredis.base.errors import Diverged
from makoredis.base.levels import LEVEL_MAX, LEVEL_MIN
from makoredis.base.record import wire_encode
from makoredis.client import wire
from makoredis.cluster.checkpoints.capture import Capture
from makoredis.cluster.checkpoints.checkpointer import ShardCheckpointer
from makoredis.cluster.directory.slot_migration import Mover
from makoredis.cluster.log.budget import UNLIMITED
from makoredis.cluster.net.batch_messages import Submit
from makoredis.cluster.topology.members import notes_of
from makoredis.consensus.core import ElectionRule
from makoredis.copying.archive.stores import DirectoryStore
from makoredis.data.markers import Marked
from makoredis.data.slot_table import SLOT_TABLE_DB
from makoredis.health.recorder import Recorder
from makoredis.placement.model import Labels
from makoredis.server.config.config import Config
from makoredis.server.config.parameters import ParameterTable
from makoredis.server.memory import prefetch, reclaimer
from makoredis.server.server import Server
from makoredis.storage.directory import intent_files
from makoredis.storage.log import load_log
from tests.recount import check_counts
from tests.sim.cluster import node as processes
from tests.sim.cluster import world
from tests.sim.cluster.cold import ReadEvents
from tests.sim.cluster.restarts import RestartChecker, RowTimeChecker
from tests.sim.cluster.sockets import ClientSocket
from tests.sim.cluster.starting import Start, join
from tests.sim.cluster.system import System
from tests.swarm import logins, settings
from tests.swarm.connection import try_to_ask
from tests.swarm.contents import ABSOLUTE_MS
from tests.swarm.driver import SECOND_SITE_ID, Driver, Tool
from tests.swarm.excuses import STALE_SECONDS
from tests.swarm.forced import FORCED, force
from tests.swarm.levels import LevelChecker
from tests.swarm.limits import set_limit
from tests.swarm.outages import RECOVERY_SECONDS
from tests.swarm.quorums import Quorums
from tests.swarm.small_sizes import lower_sizes
from tests.swarm.strangers import stranger_for
from tests.swarm.tasks import PROGRAMS, Event, Program, Task, substitute_threads

for _module in walk_packages(makoredis.__path__, "makoredis."):  # the tools import some only when they need them
    if _module.name.startswith(PROGRAMS) and not _module.name.endswith((".s3", ".sealing")):
        import_module(_module.name)
_parser = cache(options._parser)
POISON = b"poison"
BUDGET_TURNS = 30_000
BYTES_PER_TURN = 1000
"""A run's cost is counted in turns, so that a seed repeats exactly. So many bytes of a client cost as much as one."""


def _lock(store):
    """Takes the place of an archive's lock, which only the end of a real process releases."""
    Path(store.location).mkdir(exist_ok=True)
    return True


def _socket_pair():
    """Returns both ends of a session that a node opens to itself."""

    def recv(size):
        if not received:
            raise BlockingIOError
        return received.pop(0)

    received = []
    far = ClientSocket(System.current, received.append)
    far.setblocking, far.on_close = bool, partial(received.append, b"")
    return SimpleNamespace(sendall=far.feed, recv=recv, setblocking=bool, close=partial(far.feed, b"")), far


def _pause_checkpoints(stack, rng, longest_ms, is_held=Capture.is_held, is_final=ShardCheckpointer._is_final):
    """Has checkpoints of little data last as long as those of much, so that commands and faults meet each stage."""

    def pauses(capture, stage):
        now_us = System.current.uptime_us()
        until_us, count = getattr(capture, stage, (0, 0))
        if now_us >= until_us and rng.random() < 0.3 / (1 + count) ** 3:
            until_us = now_us + rng.randint(0, 1000 * longest_ms)
            setattr(capture, stage, (until_us, count + 1))
        return now_us < until_us

    def is_held_or_pausing(capture, bytes_max):
        return (bytes_max < UNLIMITED and pauses(capture, "capturing")) or is_held(capture, bytes_max)

    def is_final_and_not_pausing(checkpointer, capture):
        return is_final(checkpointer, capture) and not pauses(capture, "writing")

    stack.enter_context(patch.object(Capture, "is_held", is_held_or_pausing))
    stack.enter_context(patch.object(ShardCheckpointer, "_is_final", is_final_and_not_pausing))


def _pause_migrations(stack, rng, go_on=Mover._go_on):
    """Has a migration's batch wait for some ticks, as behind a long message, so that writes come in between."""

    def go_on_or_pause(mover, coordinator, ticket):
        return (ticket.copy is not None or rng.random() < 0.5) and go_on(mover, coordinator, ticket)

    stack.enter_context(patch.object(Mover, "_go_on", go_on_or_pause))


def node_settings(plan):
    """Returns the fields of `NodeSettings` for a plan."""
    roles = dict(enumerate(settings.roles(plan), 1))
    labels = {at: Labels(zone=settings.zone_of(plan, at), is_observer=role == "observer") for at, role in roles.items()}
    return {
        "witnesses": tuple(at for at, role in roles.items() if role == "witness"),
        "labels": labels,
        "shards": plan["shards"] or 1,
        "first_shards": plan["first_shards"] or 0,
        "replication_factor": plan["replication_factor"] or 0,
        "dead_after_seconds": (plan["dead_after_ms"] or 300_000) / 1000,
        "election_rule": ElectionRule.PAXOS if plan["consensus"] == "paxos" else ElectionRule.RAFT,
        "fast_path": plan["fast_path"] or "never",
        "is_synchronous": plan["execution"] == "synchronous",
        "redirects": "redirect" in plan,
        "lease_reads": plan["reads"] != "quorum",
        "quiesce_seconds": plan.rows.get("quiesce_ms", 5000) / 1000,
        "spreads_leaders": plan.rows.get("prefer_spread_leaders", True),
        "log_bytes_per_checkpoint": plan["checkpoint_log_bytes"] or 1 << 26,
        "log_bytes_keep": plan["log_keep_bytes"] or 1 << 26,
        "disk_free_bytes_min": 64 << 20,
    }


class Failure(BaseException):
    """Carries a failure of the run through the turn of a paused node, which would catch an ordinary exception."""


class Network(world.Network):
    def __init__(self, driver):
        self.driver, plan = driver, driver.plan
        super().__init__(f"swarm {plan.seed}", len(settings.roles(plan)), **node_settings(plan))
        self.distance_us = 1000 * (plan["peer_delay_ms"] or 0)
        self.without_power = set()
        """The nodes that have lost power at some time."""

    def delay_us(self, sender, to):
        return self.rng.randint(50, 1500) + self.distance_us + self.slow.get((sender, to), 0)

    def turned(self, process):
        process.owner.look()

    def damaged(self, process, error):
        """Restarts a node for its repair, if it has kept entries that a majority has lost in a power cut."""
        if not (isinstance(error.__cause__, Diverged) and len(self.without_power) > 1):
            raise error
        process.owner.kill()
        self.driver.spawn(partial(process.owner.start, damage=f"{error.place}: {error.what}"))

    def run_until(self, time_us):
        """Runs the world within a paused turn. Another pause that begins meanwhile may end later."""
        self.clock.after(time_us - self.clock.now, list)
        try:
            while self.clock.now < time_us:
                self.clock.run_next()
        except Exception as error:
            raise Failure from error


class SlowSocket(ClientSocket):
    """The node's end of a client's connection, which now and then takes and gives less than there is."""

    def recv(self, size):
        rng = self.process.rng
        return super().recv(min(size, rng.randint(1, 100)) if rng.random() < 0.2 else size)

    def send(self, data):
        rng = self.process.rng
        return super().send(data[: rng.randint(0, 30)] if rng.random() < 0.2 else data)


class Socket:
    """The blocking end of a client's connection."""

    def __init__(self, node, seconds):
        self.node, self.seconds, self.program = node, seconds, getcurrent().program
        self._input, self._has_ended, self._changed = bytearray(), False, Event()
        self._far = (SlowSocket if "slow-sockets" in node.plan else ClientSocket)(node.process, self._take)
        self._far.on_close, self._far.getpeername = self.end, lambda: ("127.0.0.1", 1)
        world.Connection(self._far)
        node.sockets[self] = self.program.sockets[self] = None

    def _take(self, data):
        self.node.driver.spent["bytes"] += len(data)
        self._input += data
        if data:
            self._changed.set()

    def end(self):
        self._has_ended = True
        self.node.sockets.pop(self, None)
        self.program.sockets.pop(self, None)
        self._changed.set()

    def settimeout(self, seconds):
        self.seconds = seconds

    def sendall(self, data):
        if self._has_ended:
            raise BrokenPipeError
        if data:
            self.node.driver.spent["bytes"] += len(data)
            self._far.feed(data)

    def shutdown(self, how):
        self._far.feed(b"")

    def recv(self, size):
        self._changed = Event()
        if not (self._input or self._has_ended or self._changed.wait(self.seconds)):
            raise TimeoutError
        data, self._input = bytes(self._input), bytearray()
        return data

    def close(self):
        if not self._has_ended:
            self._far.feed(b"")
            self.end()


class Node:
    def __init__(self, driver, process, role):
        self.redirects, self.port = "redirect" in driver.plan, process.id
        self.driver, self.process, self.role, self.id = driver, process, role, process.id
        self.is_old, self.planted, self.sockets = not driver.may_be_finalized, None, {}
        self.peer_address = ":".join(map(str, process.settings.listen or ()))
        self._log_ends, self.starting, self.stopping = {}, None, None
        self.elected_at, self._led = 0, set()
        self.caught_up_at, self._is_displaced = inf, False
        self.lagged_at, self._fresh_at = -inf, 0
        self._levels = LevelChecker(self) if "old-release" in driver.plan else None
        self._clock_ms = process.stalled_us = 0
        self.resume = process.resume
        self._restarts, self._turns_to_skip, self._is_replaced = RestartChecker(process), 0, False
        self._row_times, rng = RowTimeChecker(process), driver.plan.rng(f"node {self.id}")
        process.disk_us = rng.choice(((100, 2_000), (1_000, 10_000)))
        process.turn_us = rng.choice(((10, 300), (100, 2_000)))
        process.owner, process.durability = self, driver.plan["durability"] or "sync"
        self.plan = self._started_with = driver.plan
        self.logins = [logins.OPERATOR] * ("logins" in self.plan)
        self.passwords = logins.FIRST_DAY
        """With the row `logins`, the node's files have these users."""
        if "lone-notifier" in self.plan and self.id != 2:
            self.plan = self.plan.edited({"notify-keyspace-events": None})

    @property
    def is_up(self):
        return self.process.is_up

    def address(self):
        return ["-p", self.id]

    def connect(self, seconds):
        if not self.is_up or getcurrent().program.is_killed:
            raise ConnectionRefusedError
        return Socket(self, seconds)

    def look(self):
        """Runs after each of the node's turns."""
        node = self.process.node
        self.set_clock(self._clock_ms)
        self.driver.spent["turns"] += 1
        self.lagged_at = self.driver.now() if self.lags() else self.lagged_at  # this was the state before the turn
        self._fresh_at = node.shards.freshness.at()
        self.caught_up_at = min(self.caught_up_at, self.driver.now()) if self._fresh_at else inf
        led = {(at, each.core.state.term) for at, each in node.shards.replicas.items() if each.is_leader}
        if led != self._led:
            self.driver.elected_at = self.driver.now()
            self.elected_at, self._led = self.driver.now() if led - self._led else self.elected_at, led
        planted = [each.planted for each in self.driver.nodes if each.planted]
        for db, key in () if self.planted else planted:
            assert all(each.by_id[db].stored(key) != POISON for each in node.spaces()), "a wrong value has spread"
        if not planted:
            assert not (problems := node.verifier.problems()), f"replicas differ: {problems}"
        self._turns_to_skip -= 1
        if not self.planted and node.store.is_open and (self._turns_to_skip < 0 or "every-checkpoint" in self.plan):
            count = self._restarts.count
            self._restarts.look()
            self._turns_to_skip = (self._restarts.count - count) * len(self.process.rows.by_key) // 2  # bounds the cost
            self.driver.spent["turns"] += self._turns_to_skip
        self._row_times.look()
        if self._levels:
            self._levels.look()
        self.driver.quorums.look(self.process)
        self._check_logs(node)
        if self.process.durability == "interval" and node.disk.is_idle and not self.process.rows.delay_us:
            node.disk._turn(None)  # its thread would wake up for the periodic sync
        if node.repairs.is_removed and not self._is_replaced:
            self._is_replaced = True
            self.driver.spawn(self._restart_for, node.repairs.damage.reason)

    def lags(self):
        return self.process.uptime_us() / 1e6 - self._fresh_at > STALE_SECONDS

    def _check_logs(self, node):
        """Loads a log that has become shorter, as a restart would. The next entries would hide what is left over."""
        for shard, group in node.shards.groups.items() if node.disk.is_idle else ():
            before, self._log_ends[shard] = self._log_ends.get(shard, 0), group.log.last_index
            if 0 < group.log.last_index < before:
                end = load_log(self.process.rows, shard).log.last_index
                assert end <= group.log.last_index, f"a restart would load a longer log: node {self.id}, group {shard}"

    def leads(self):
        return self.is_up and any(each.is_leader for each in self.process.node.shards.replicas.values())

    def coordinated(self):
        """Returns how many transactions over several shards the node is coordinating."""
        return len(self.process.node.shards.coordinator) if self.is_up else 0

    def levels(self):
        """Returns the feature level that the node has recorded, and that of its latest configuration."""
        if not self.is_up:
            return 0, 0
        return self.process.node.levels.active, notes_of(self.process.group(0).core.state.configuration).level

    def begin_checkpoint(self):
        self.driver.spawn(try_to_ask, self, "BGREWRITEAOF")

    def has_job(self):
        keepers = self.process.node.keepers.of.values() if self.is_up else ()
        tables = [each.checkpointer.state().space.slot_table for each in keepers]
        is_busy = any(each.checkpointer.is_running or each.receiver.is_installing for each in keepers)
        return (
            is_busy
            or any(each and each.goals for each in tables)
            or (self.is_up and self.process.server.backups.is_waiting())
        )

    def unfinished(self):
        """Returns the counts of the transactions and locks that the node still holds, without the zeros."""
        counts = Counter(coordinated=self.coordinated())
        for each in self.process.node.shards.replicas.values() if self.is_up else ():
            status = each.participant.status() if each.participant else {}
            counts.update({name: status.get(name, 0) for name in ("prepared", "locks", "waiting", "outcomes")})
        return +counts

    def leftovers(self):
        """Returns some rows that an empty server does not need: values, pieces, pages and blocks with keys."""
        rows = [row for row in self.process.rows.by_key.items() if any(row[0][1:5])]  # without the metadata group
        own = SLOT_TABLE_DB.to_bytes(2, "big") + bytes(2)
        return [key for key, value in rows if key[:1] in b"spwqk" and len(value) > 100 and key[9:13] != own][:3]

    # -- life

    def start(self, *words, damage=""):
        is_starting = self.starting is not None and self.starting.is_running
        is_busy = self.is_up or is_starting or self._is_displaced
        if not is_busy and self in self.driver.nodes and self.process.free_bytes:
            before, self._started_with = node_settings(self._started_with), self.plan
            edits = {name: value for name, value in node_settings(self.plan).items() if value != before[name]}
            self.process.settings = replace(self.process.settings, level_max=self.driver.level_of(self), **edits)
            self.process.durability = self.plan["durability"] or "sync"
            self.process.skew_us, self._is_replaced = 1000 * self._clock_ms, False
            if words or damage or intent_files(self.process.folder):
                self.starting = Start(self.process, *words, damage=damage)
            else:
                self.process.start()

    def kill(self):
        if self.starting is not None:
            self.starting.remove()
        if self.is_up:
            for space in self.process.node.spaces():
                check_counts(space)
            self.driver.note_faults()
            self.process.crash()
            self.driver.note_faults()
            self.caught_up_at = inf
        for each in list(self.sockets):
            each.end()

    def cut_power(self, rng):
        self.kill()
        self.process.rows.lose_unsynced(rng)
        self.driver.network.without_power.add(self.id)
        (self.process.folder / "synced").unlink(missing_ok=True)  # it is never synced

    def stop(self):
        if self.is_up:
            server, stopped = self.process.server, Event()
            self.stopping = server
            server.stop.on_end = stopped.set
            self.process.deliver(server.stop.begin)
            while self.is_up and self.process.server is server and not stopped.wait(0.05):
                continue
            if self.is_up and self.process.server is server:
                System.current = self.process
                if self.process.durability == "memory":
                    server.node.checkpoint_and_wait()
                server.node.disk.drain()
                self.kill()

    def retire(self):
        if self in self.driver.nodes:
            self.kill()
            self.driver.nodes.remove(self)
            self.driver.network.kill(self.process)

    # -- faults

    def pause(self):
        self.process.pause()
        self.driver.note_faults()

    def delay_syncs(self, ms):
        self.process.rows.delay_us = 1000 * ms
        self.driver.note_faults()

    def limit_disk(self, free_bytes):
        self.process.free_bytes = processes.FREE_BYTES if free_bytes is None else free_bytes
        self.process.rows.is_full = free_bytes == 0
        self.driver.note_faults()

    def set_clock(self, ms):
        self._clock_ms = ms
        self.process.skew_us = 1000 * ms - self.process.stalled_us  # a stall advances only this node's clocks

    @contextmanager
    def displaced(self):
        if self._is_displaced:
            yield
            return
        self._is_displaced = True
        with stranger_for(self):
            yield
        self._is_displaced = False

    def wipe(self):
        self.process.wipe()
        if self.logins and self.process.rng.random() < 0.5:
            self.passwords = logins.FIRST_DAY

    def repair(self):
        if self.process.rng.random() < 0.5:
            self.process.deliver(lambda: self.process.node.repairs.report("the operator asks for a repair"))
            return self.is_up
        self.stop()
        self.start("--repair")
        return self.starting is not None

    def _restart_for(self, damage):
        """Does what a damaged node's process does once its replicas are removed."""
        self.kill()
        self.start(damage=damage)

    def plant(self, db, key, rng):
        """Gives a key a wrong value or deadline in this node's memory. Returns the key's replica, if there is one."""
        System.current = self.process
        for keeper in self.process.node.keepers.of.values():
            database = keeper.checkpointer.state().space.by_id[db]
            if database.stored(key) is not None:
                self.planted = db, key
                mark = partial(database.put_cold, key, Marked("planted", ord("l"), b"\xc1" * 80))
                delay = partial(database.set_deadline, key, ABSOLUTE_MS + 2)
                rng.choice((partial(database.remove, key), partial(database.put, key, POISON), mark, delay))()
                written = keeper.checkpointer.state().written  # as after a faulty effect, it reaches the disk too
                written.put_back_changed({db: {key: None}})
                written.journals.drop(db, key)
                if rng.random() < 0.5:
                    self.process.deliver(keeper.checkpointer.request_rewrite)
                return keeper.checkpointer.replica
        return None


class SimulatedTool(Tool):
    def __init__(self, driver, main, words, output):
        super().__init__(driver, output)
        self.status = None
        self.program = driver.new_program((self.output.open("a", 1), self.error_path.open("a", 1)))
        Task(self.program, self._run, main, list(map(str, words)))

    def _run(self, main, words):
        with self.program.streams[0], self.program.streams[1]:
            self.status = main(words)
        self.kill()

    def kill(self):
        self.program.kill()


class Simulated(Driver):
    epoch_us = processes.EPOCH_US
    stretch, poll_seconds, lag_seconds, aftermath_seconds = 1, 0.001, 0.5, 5

    def run(self, play):
        """Runs a function as the first task, and the simulation until that has ended."""
        self.network, self._scheduler, self._programs = Network(self), getcurrent(), []
        self.spent, self.elected_at = Counter(), 0
        self._own = self.new_program((sys.stdout, sys.stderr))
        with ExitStack() as stack:
            self._substitute(stack)
            stack.callback(self._end)
            task = self.spawn(play)
            try:
                while not task.dead:
                    self.network.clock.run_next()
            except Failure as failure:
                raise failure.__cause__ from None

    def _substitute(self, stack):
        for name, value in settings.chosen(self.plan, settings.LIMITS).items():
            set_limit(stack, name, value)
        if "small-sizes" in self.plan:
            lower_sizes(stack, self.plan.rng("sizes"))
        if "slow-checkpoints" in self.plan:
            _pause_checkpoints(stack, self.plan.rng("pauses"), self.plan["slow-checkpoints"])
        if "slow-migrations" in self.plan:
            _pause_migrations(stack, self.plan.rng("batches"))
        for name in filter(self.plan.has, FORCED):
            force(stack, FORCED[name], self.plan.rng(name))
        stack.enter_context(patch.dict(os.environ, logins.VARIABLES if "logins" in self.plan else {}))
        substitute_threads(stack, self.plan.rng("names"))
        for owner, name, value in [
            (processes, "Server", partial(Server, make_reporter=Recorder)),
            (processes, "Config", self._config),
            (prefetch, "ReadThreads", ReadEvents),
            (reclaimer, "Thread", lambda target, **_: SimpleNamespace(start=target, is_alive=bool)),
            (wire.Address, "connect", lambda address, seconds: self._connect(address.port, seconds)),
            (socket, "socketpair", _socket_pair),
            (DirectoryStore, "lock", _lock),
            (options, "_parser", _parser),
        ]:
            stack.enter_context(patch.object(owner, name, value))

    def _config(self):
        table, process = ParameterTable(), System.current
        own = {"durability": process.durability}
        own |= {"requirepass": process.owner.passwords["default"]} if process.owner.logins else {}
        for name, value in (settings.parameters(process.owner.plan) | own).items():
            table.set_at_start(name, value)
        config = Config(table)
        if process.owner.logins:
            logins.configure(config, process.owner.passwords, settings.parameters(process.owner.plan))
        return config

    def _connect(self, port, seconds):
        for site in self.sites:
            if port in site.network.processes:
                return site.network.node(port).owner.connect(seconds)
        raise ConnectionRefusedError

    def _end(self):
        for program in self._programs:
            program.kill()
            while program.tasks:
                next(iter(program.tasks)).resume()
        for process in System.processes:
            process.error = process.error or AssertionError("the run has checked the counts")
        System.shut_down()
        shutil.rmtree(self.folder)

    def begin(self):
        roles, self.quorums = settings.roles(self.plan), Quorums(self)
        self.nodes = [Node(self, process, role) for process, role in zip(self.network.processes.values(), roles)]

    def found_beside(self):
        self.network = network = copy(self.network)
        network.members = tuple(at for at, _ in enumerate(settings.roles(self.plan), SECOND_SITE_ID))
        own = partial(processes.settings_for, nodes=network.members, **node_settings(self.plan) | {"labels": {}})
        network.processes, network.dead = {at: processes.Process(network, own(at)) for at in network.members}, {}
        self.begin()

    def is_over_budget(self):
        return self.spent["turns"] + self.spent["bytes"] / BYTES_PER_TURN > BUDGET_TURNS

    def is_led(self):
        return bool(self.network.up()) and self.network.is_led()

    def has_elected_since(self, seconds):
        return self.elected_at >= seconds or not self.is_led()

    def has_had_outage(self, node, since):
        if not self.deadlines:
            return True
        self.note_faults()
        outages = self.deadlines.outages
        last = max(outages.until(node and node.id) - RECOVERY_SECONDS, outages.changed_at)
        return last > since - self.aftermath_seconds

    def has_lagged(self, node, since):
        return node.lagged_at >= since or node.lags()

    def was_starting_since(self, node, seconds):
        return node.caught_up_at >= seconds

    def level_of(self, node):
        return LEVEL_MIN if node.is_old else LEVEL_MAX

    def _new_node(self):
        number = max(self.network.processes | self.network.dead) + 1
        return Node(self, self.network.new_node(Labels(zone=settings.zone_of(self.plan, number))), "joining")

    def add_node(self):
        self.nodes.append(node := self._new_node())
        node.start()
        return node

    def join_node(self):
        node = self._new_node()
        node.starting = join(node.process, self.nodes[0].process)
        self.nodes.append(node)
        return node

    def now(self):
        return self.network.clock.now / 1e6

    def new_event(self):
        return Event()

    def sleep(self, seconds):
        Event().wait(seconds)

    def spawn(self, function, *arguments):
        return Task(self._own, function, *arguments)

    def new_program(self, streams):
        self._programs.append(Program(self.network, self._scheduler, streams))
        return self._programs[-1]

    def launch(self, program, words, output=None):
        if words[0] == "follow":
            return SimulatedTool(self, follow.main, words[1:], output)
        return SimulatedTool(self, {"makoctl": makoctl.main, "makoredis": rdb_tool.main}[program], words, output)

    def set_link(self, sender, to, seconds, *, may_reset=True):
        way, network = (sender.id, to.id), self.network
        network.cuts.discard(way)
        network.slow[way] = int((seconds or 0) * 1e6)
        if seconds is None:
            network.cut(way, is_noticed=network.rng.random() < 0.7 and may_reset and sender in self.nodes)
        if self.deadlines and seconds != 0:
            self.deadlines.outages.note_link(way, is_cut=seconds is None)

    def note_faults(self):
        """Has the outages see a fault that may be over before their next look."""
        if self.deadlines:
            self.deadlines.outages.look()

    def set_window(self, size):
        """Limits what may be in flight between two nodes. None lifts the limit."""
        self.network.window_bytes = size or Network.window_bytes
        for process in self.network.up():
            for fd in process.files:
                process.notify(fd)

    @contextmanager
    def holding_requests(self, word):
        """Keeps the forwarded requests that have a word in the network, while all other messages pass."""

        def take(node, real, sender, message):
            if word in wire_encode(message):
                held.append((node, node.process.server, partial(real, sender, message)))
            else:
                real(sender, message)

        held = []
        with ExitStack() as stack:
            for node in (each for each in self.nodes if each.is_up):
                receivers = node.process.node.inbox.receivers
                stack.callback(receivers.__setitem__, Submit, receivers[Submit])
                receivers[Submit] = partial(take, node, receivers[Submit])
            yield held
        for node, server, action in held:
            if node.process.server is server:
                node.process.deliver(action)

    def break_link(self, sender, to):
        sender.process.hang_up(to.id)
        if self.deadlines:
            self.deadlines.outages.note_link((sender.id, to.id), is_cut=False)

    def logs(self):
        return {node.id: node.process.lines for node in self.nodes}
