"""One run of a plan, on either driver: storms and rests alternate.

In a storm, clients write while actions and faults overlap. At a rest, health has to return. Then the lost replies are
resolved, and the leaders, each replica, each disk and every copy are compared with the model.
"""

import re
from collections import Counter, defaultdict
from contextlib import closing, contextmanager, suppress
from math import inf

from makoredis.server.config.config import Config
from makoredis.server.config.parameters import Hooks
from makoredis.server.memory.policy import STARTUP_BYTES
from tests.sim.txn import workload
from tests.swarm import settings
from tests.swarm.census import Census
from tests.swarm.chase import chase
from tests.swarm.clients import Clients
from tests.swarm.connection import Connection, Unavailable, ask, read_all
from tests.swarm.contents import RELATIVE_MS
from tests.swarm.crowd import Crowd
from tests.swarm.deadlines import Deadlines
from tests.swarm.events import When
from tests.swarm.excuses import Excuses
from tests.swarm.faults import FAULTS, OF_ONE_NODE
from tests.swarm.history import History
from tests.swarm.leases import Leases
from tests.swarm.listeners import listen
from tests.swarm.load import Load
from tests.swarm.logins import Logins
from tests.swarm.model import Model
from tests.swarm.placement import await_convergence
from tests.swarm.plan import EVENTS
from tests.swarm.queues import Queues
from tests.swarm.recovery import RECOVERY
from tests.swarm.remains import await_no_remains, check_repeats
from tests.swarm.subscribers import Subscribers

PATIENCE_SECONDS = 50
_UNFINISHED_LOAD = b"is not finished; if it has stopped, run it again"
_STALLED_ARCHIVE = b"has been stalled for"
SERVICE_SECONDS = 20
"""Beside one faulty node, a request through another one ends within this time on a busy machine."""
SIMULATED_SERVICE_SECONDS = dict.fromkeys(OF_ONE_NODE, 6) | dict.fromkeys(("kill", "stop", "pause", "partition"), 4)
"""In the simulation it has the time of docs/guarantees.md, and three seconds for undecided transactions and retries."""
SKEW_SECONDS = 0.125
REPEATED = 9
"""This is the number of the storm that is repeated."""
EMPTY_BYTES_MAX = 10_000
WORKLOADS = {"crowd": Crowd, "queues": Queues, "subscribers": Subscribers, "leases": Leases, "census": Census}
"""The clients of these rows share keys. Each class has `work` for a storm, and `settle` for the rest behind it."""


class Run:
    lateness_seconds = 0.6
    """A key may outlive its deadline by this much, because a new leader's clock is not behind its predecessor's."""

    def __init__(self, plan, driver):
        self.plan, self.driver, self.rng = plan, driver, plan.rng("run")
        config = Config()
        fixed = {name: str(value) for name, value in settings.chosen(plan, settings.FIXED).items()}
        config.set_many([pair for pair in fixed.items() if pair[0] != "databases"], Hooks({}, {}))
        self.model = Model(driver.timestamp_of(0) // 1000, config.data, plan["maxmemory-policy"] or "noeviction")
        self.excuses = Excuses(self)
        self.history = History(self.model, driver.now, self.excuses.grant)
        self.clients = Clients(self)
        self.succeeded = Counter()
        """It counts the commands, forms, events and verbs that have really worked."""
        self.story, self.appends = [], workload.History()
        self.load = Load(driver, 0, 0)
        self.load.end()
        self.logins = Logins(self) if "logins" in plan else None
        self.standby = None
        """It is the `Run` of a second cluster, which has no clients of its own."""
        self.is_last_rest = self.has_wrong_clocks = self.has_new_history = self.has_busy_key = False
        self.long_victim, self.long_fault, self.last_refusal, self.last_tool = None, "", "", None
        self.at_rest, self.services, self.files, self.archiver = [], [], defaultdict(list), None
        self._faults, self.aimed_at, self._followers = [], None, {}
        self._tasks, self._workloads, self._fault_ends_at = [], [], inf

    def play(self):
        """Raises: AssertionError."""
        self.history.referee = self.driver.begin()
        if self.plan.driver == "sim":
            self.driver.deadlines = Deadlines(self)
        self.await_health()
        if "workers" in self.plan:  # the first worker answers while the others still load
            self.insist(lambda: all("ready on" in node.output() for node in self.nodes()), "all workers are ready")
        count = 1 if "chase" in self.plan else self.rng.choice((1, 2, 2, 3))
        for number in range(count):
            self.clients.all[0].define()
            for name in self.rows(When.THROUGHOUT):
                if name not in self._followers and self.plan.rng(f"{name} {number}").random() < 0.7 + number:
                    self._rest()
                    self._followers[name] = EVENTS[name].play(self, self.plan.rng(name))
                    next(self._followers[name], None)
            self.storm(number)
            self.is_last_rest = number == count - 1 or self.driver.is_over_budget()
            self._rest()
            self._check_copies()
            for name in self.rows(When.REST):
                rng = self.plan.rng(f"{name} {number}")
                is_drawn = rng.random() < 0.6 or (name in (*RECOVERY, "tour") and not number)
                if is_drawn and not self.driver.is_over_budget():
                    self.play_event(name, rng)
                    self._rest()
                    if name == "tour":
                        self._check_copies()
            if self.is_last_rest:
                break
        if self.plan.driver == "sim":
            await_no_remains(self)
        if "repeats" in self.plan:
            check_repeats(self)
        self._check_restart()
        self.await_no_moves()
        if "aging" in self.plan:
            self._check_aging()
        if "chase" not in self.plan:
            self._check_shrinking()

    def rows(self, *whens):
        return [name for name, event in EVENTS.items() if event.when in whens and name in self.plan]

    def play_event(self, name, rng):
        self.tell(name)
        with self.excuses.playing(name):
            has_worked = EVENTS[name].play(self, rng) is not False
        self.succeeded[name] += has_worked

    # -- a storm

    def storm(self, number):
        rng, driver = self.plan.rng(f"storm {number}"), self.driver
        seconds = rng.choice((0.3, 1, 2) if "nodes" in self.plan else (1, 3, 6)) * driver.stretch
        seconds += (self.plan["peer_delay_ms"] or 0) // 10
        long = [name for name in OF_ONE_NODE if name in self.plan] if "long-faults" in self.plan and not number else []
        if long:
            seconds, self.long_victim = self.plan["long-faults"], self._pick_victim(rng)
        seconds = 2 * self.plan["chase"] if "chase" in self.plan else seconds
        names = filter(self.plan.has, WORKLOADS if number != 1 else ())
        workloads = [WORKLOADS[name](self, self.plan.rng(f"{name} {number}")) for name in names]
        self.tell("a chase" if "chase" in self.plan else f"a storm of {seconds} s")
        with self.loaded(seconds, workloads):
            self._tasks.append(driver.spawn(self.clients.work))
            if "listeners" in self.plan:
                self._tasks.append(driver.spawn(listen, self, self.plan.rng(f"listeners {number}")))
            chase(self, rng) if "chase" in self.plan else self._scatter(number, rng, seconds, long)
            self.await_calm()
            self.load.stir(rng)
        self.long_victim = None

    def repeat_storm(self):
        """Plays a storm with the same events each time, none of which changes the members, and the rest behind it."""
        self.storm(REPEATED)
        self._rest()

    @contextmanager
    def loaded(self, seconds, workloads):
        """Runs some workloads beside a block, and then waits for all clients and actions."""
        self.load = Load(self.driver, seconds, self.driver.stretch**2 * (1 if "nodes" in self.plan else 3))
        self.clients.unsettled += [([], [])] * bool(workloads)  # this holds back commands on all keys
        self._workloads += workloads
        self._tasks = [self.driver.spawn(each.work) for each in workloads]
        yield
        self.load.end()
        for task in self._tasks:
            task.get()

    def _scatter(self, number, rng, seconds, long):
        """Plays the events at independent times, or else one long fault."""
        if long:
            self.driver.sleep(0.2 * ("queues" in self.plan))  # the workers block first
            self.long_fault = rng.choice(long)
            self.begin_event(self.long_fault, self.plan.rng("long"), 0)
        changes = self.rows(When.MEMBERS) if number != REPEATED else []
        for name in [] if long else [*self.rows(When.STORM), *rng.sample(changes, min(1, len(changes)))]:
            for at in range(1 if name in changes else self.plan.rng(f"{name} {number}").choice((0, 1, 1, 2, 3))):
                self.begin_event(name, self.plan.rng(f"{name} {number} {at}"), seconds)
        for _ in range(4):
            self.load.stir(rng)
            self.driver.sleep(seconds / 5)
        self._check_diagnosis(rng)
        self.driver.sleep(seconds / 5)

    def begin_event(self, name, rng, seconds):
        """Has an event begin within some seconds."""
        is_fault = name in FAULTS and FAULTS[name].when is When.STORM
        (self._faults if is_fault else self._tasks).append(self.driver.spawn(self._aim, name, rng, seconds))

    def _aim(self, name, rng, seconds):
        """Plays an event in a burst of requests, often at the beginning, the middle or the end of a node's job."""
        self.driver.sleep(rng.uniform(0, seconds))
        self.load.stir(rng)
        if rng.random() < 0.5:
            node, pause = self._pick_victim(rng), self.driver.poll_seconds
            if rng.random() < 0.5:
                node.begin_checkpoint()
            if self.wait(node.has_job, seconds / 4, pause):
                self.wait(lambda: not node.has_job(), rng.choice((0, rng.expovariate(50), 0.5)), pause)
                self.load.stir(rng)
                self.aimed_at = node
                self.succeeded["aimed events"] += 1
        bursts = self.driver.spawn(self._stir_during_jobs, self.plan.rng(f"{name} {rng.random()}"))
        self.play_event(name, rng)
        self.load.stir(rng)
        bursts.get()

    def _stir_during_jobs(self, rng):
        """Has requests meet the jobs that an event starts."""
        for _ in range(rng.choice((0, 0, 4))):
            if self.wait(lambda: any(node.has_job() for node in self.nodes()), 0.1, self.driver.poll_seconds):
                self.load.stir(rng)

    def disturb(self, rng, *, has_begun=lambda: True):
        """Starts one or two faults at about the time at which some work begins. `await_calm` waits for them."""

        def play(name, rng):
            if rng.random() < 0.7:
                self.wait(has_begun, 5, self.driver.poll_seconds / 4)
            self.driver.sleep(rng.choice((0, 0.003, 0.03, 0.2)) * rng.expovariate(1) * self.driver.stretch)
            self.play_event(name, rng)

        names = [name for name in self.rows(When.STORM) if name in FAULTS]
        for name in rng.choices(names, k=rng.choice((1, 2))) if names else ():
            self._faults.append(self.driver.spawn(play, name, self.plan.rng(f"{name} {rng.random()}")))

    def open_standby(self, plan):
        self.tell(f"a second cluster has {plan}")
        self.standby = Run(plan, self.driver.open_site(plan))
        self.standby.story = self.story
        self.standby.await_health()
        return self.standby

    def _pick_victim(self, rng):
        """Returns a node, more often one that leads."""
        nodes = [rng.choice(self.nodes()) for _ in range(2)]
        return nodes[0] if nodes[0].leads() else nodes[1]

    def await_calm(self):
        for task in self._faults:
            task.get()
        for node in self.driver.nodes:
            node.start()

    def victims(self, rng, all_share):
        node, self.aimed_at = self.long_victim or self.aimed_at, None
        node = node or (self._pick_victim(rng) if rng.random() < 0.7 else rng.choice(self.driver.nodes))
        nodes = list(self.driver.nodes) if rng.random() < all_share and not self.long_victim else [node]
        self.story[-1] += f" of {[each.id for each in nodes]}"
        return nodes

    def fault_seconds(self, rng):
        seconds = self.plan["long-faults"] if self.long_victim else rng.uniform(0, rng.choice((0.05, 0.5, 1.5, 3.5)))
        if "chase" in self.plan and rng.random() < 0.75:  # this just outlasts an election
            seconds = rng.uniform(0.7, 1.3)
        if not self.load.is_on and rng.random() < 0.2:  # no client waits, and this outlasts the tools' timeouts
            seconds += 5
        self.story[-1] += f" for {seconds:.2f} s"
        self._fault_ends_at = self.driver.now() + seconds
        return seconds

    def endure(self, rng):
        """Lets a fault last, with a burst of requests somewhere in it, or at its very end."""
        seconds, share = self.fault_seconds(rng), min(1, rng.uniform(0, 2 if "chase" in self.plan else 1.3))
        self.driver.sleep(seconds * share)
        if seconds > 0.1:
            self.load.stir(rng)
        self.driver.sleep(seconds * (1 - share))

    def note_requests(self, node, transactions):
        """Checks that a sound majority serves its clients."""
        if self.long_victim not in (None, node) and len(self.voters()) >= 3 and "old-release" not in self.plan:
            seconds = self.driver.now() - transactions[0].sent
            limits = SIMULATED_SERVICE_SECONDS if self.plan.driver == "sim" else {}
            is_served = seconds < limits.get(self.long_fault, SERVICE_SECONDS) * max(1, len(transactions) / 5)
            assert is_served, f"a sound majority does not serve: {seconds:.1f} s for {transactions}"

    def _check_diagnosis(self, rng):
        """Checks that health names a node whose fault lasts."""
        others = [node for node in self.voters() if node is not self.long_victim]
        if self.long_victim in self.voters() and len(others) >= 2 and not self.plan.has("old-release", "durability"):
            reasons = ask(rng.choice(others), "HELLO 3", "MAKO HEALTH")[b"reasons"]
            is_named = b"%d" % self.long_victim.id in b"".join(reasons)
            has_ended = self.driver.now() > self._fault_ends_at  # on a busy machine, the question can come late
            assert is_named or has_ended, f"health does not name a faulty node: {reasons}"

    def check_time(self, connection):
        """Checks that commands see no time that is still to come, with which a lock would expire early."""
        with suppress(Unavailable):
            key = b"%d" % self.rng.randrange(9)
            seconds, microseconds = connection.ask([b"EVAL", b"return redis.call('TIME')", b"1", key])
            ahead = self.driver.time_of(int(seconds) * 10**6 + int(microseconds)) - self.driver.now()
            assert ahead < self.skew_seconds + 0.01, f"commands see a later time: {ahead:.3f} s at {connection}"

    @property
    def skew_seconds(self):
        return inf if self.excuses.grant("time under wrong clocks") else SKEW_SECONDS * ("skew" in self.plan)

    # -- a rest

    def await_health(self, *, after_failed_load=False):
        """Waits until all nodes are healthy. A failed load rightly degrades them until it is repeated."""

        def is_healthy():
            self.await_calm()
            if "min-replicas-to-write" in self.plan and len(self.voters()) == 1:  # it rightly refuses all writes
                ask(self.voters()[0], "CONFIG SET min-replicas-to-write 0")
            for node in self.nodes():
                self.last_refusal = health = ask(node, "HELLO 3", "DBSIZE", "MAKO HEALTH")
                reasons = [each for each in health[b"reasons"] if not (after_failed_load and _UNFINISHED_LOAD in each)]
                is_only_load = bool(health[b"reasons"]) and not reasons
                if health[b"verdict"] != b"healthy" and not is_only_load and not self._may_be_unhealthy(reasons):
                    if any(_STALLED_ARCHIVE in each for each in reasons):
                        self._attend_to_archive()
                    return False
            return True

        self.insist(is_healthy, "health returns")

    def _attend_to_archive(self):
        """Retires the archive of a lost history, or starts an archiver that has ended. Other stalls fail the run."""
        if self.archiver not in self.services:
            return
        follower = self._followers["archive"]
        if self.has_new_history and not follower.gi_running:
            next(follower, None)
        else:
            self.archiver.keep_running()

    def abandon_load(self, rng):
        """Keeps what a failed load has copied, as health advises. Until then, its mark may hide the keys."""

        def is_unmarked():
            reasons = [each for node in self.nodes() for each in ask(node, "HELLO 3", "MAKO HEALTH")[b"reasons"]]
            if is_marked := any(_UNFINISHED_LOAD in each for each in reasons):
                self.ctl(rng, "each", "MAKO", "RESTORE", "ABANDON")
            return not is_marked

        self.insist(is_unmarked, "a failed load is abandoned")

    def await_no_moves(self):
        self.insist(lambda: not ask(self.any_node(self.rng), "HELLO 3", "MAKO HEALTH")[b"slots_migrating"], "moves end")

    def _may_be_unhealthy(self, reasons):
        others = [each for each in reasons if b"memory" not in each]
        if others != reasons and not self.excuses.grant("unhealthy for memory"):
            return False
        # A lone survivor without its file has the default factor, and rightly asks for nodes until it has three.
        is_lone = len(others) == 2 and others[-1].endswith((b"the cluster has 1", b"the cluster has 2"))
        return self.excuses.grant("unhealthy lone survivor") if is_lone else bool(reasons) and not others

    def await_late_writes(self, *, after_failed_load=False):
        self.await_health(after_failed_load=after_failed_load)
        self.driver.sleep(1.5 if "slow-link" in self.plan else 0.3)  # what a slow link still holds arrives

    def _rest(self):
        self.tell("a rest")
        may_be_late = self._workloads or any(batch for batch, _ in self.clients.unsettled)
        self.await_late_writes() if may_be_late else self.await_health()
        if self.logins:
            self.logins.check_nodes()
        contents = self.read_all()
        while self._workloads:
            self._workloads.pop().settle(contents)
        self.clients.resolve(self.history, contents)
        self.check_present("the cluster", contents)
        if any(each != contents.families[at] for at, each in self.model.families.items()):
            self.model.has_evicted = self.excuses.grant("evicted key")
        self.model.adopt(contents, self.clients.families())
        self.history.record([self.model.families], -inf)
        self.clients.all[0].check_indexes()
        self.clients.all[0].disconnect()
        if self.has_wrong_clocks:
            self.driver.sleep(1)
        self.has_wrong_clocks = False
        with closing(Connection(self.any_node(self.rng))) as connection:
            self.check_time(connection)

    def read_all(self):
        """Returns the cluster's data, and deletes what is about to expire."""
        contents = self.insist(lambda: read_all(self.any_node(self.rng), self.model.start_ms), "the data is read")
        for db, words in contents.expiring:
            self.insist(
                lambda db=db, words=words: ask(self.any_node(self.rng), f"SELECT {db}", words, "PING"), "it goes"
            )
        return contents

    def check_present(self, what, contents, keeps=None):
        self.history.check(what, contents, inf, inf, keeps=keeps)

    def _check_copies(self):
        while self.at_rest:
            self.at_rest.pop()()
        if "replication_factor" in self.plan and self.plan.driver == "sim":
            await_convergence(self)
        self.insist(self._is_idle, "no transaction or lock remains")
        self.insist(self._is_verified, "all replicas are compared")
        for node in self.nodes() if "nodes" in self.plan and not self.has_new_history else ():
            self.insist(lambda node=node: self._is_current(node), f"a replica equals the model: node {node.id}")
        if self.logins:
            path = self.driver.new_path("backup")
            self.insist(lambda: self.ctl(self.rng, "backup", path).status == 0, "a backup works")
            self.logins.check_copy("a backup", path)
        for name, follower in self._followers.items():
            self.tell(name)
            self.succeeded[name] += next(follower, False) is None or name == "standby"

    def _is_idle(self):
        self.last_refusal = left = {node.id: counts for node in self.nodes() if (counts := node.unfinished())}
        return not left

    def _is_verified(self):
        report = self.ctl(self.rng, "verify", *["--stored"] * (self.plan["durability"] != "memory"), seconds=30).json()
        assert not any(each["differing_keys"] for each in report.get("shards", ())), (
            f"replicas differ: {report['text']}"
        )
        return report.get("agrees")

    def _is_current(self, node):
        try:
            self.check_present("it", read_all(node, self.model.start_ms, is_replica=True))
        except AssertionError as error:
            raise Unavailable(str(error)) from None
        return True

    def _check_restart(self):
        self.tell("all nodes restart")
        for node in self.nodes():
            {None: lambda node=node: node.cut_power(self.rng), "interval": node.kill}.get(
                self.plan["durability"], node.stop
            )()
        self._rest()
        if (
            self.model.policy.startswith("allkeys") and "once" not in self.plan
        ):  # a record of MAKO ONCE is never evicted
            self.insist(lambda: ask(self.any_node(self.rng), "SET last 1"), "eviction makes room")
        if self.model.has_evicted:
            room, peak = self.plan["maxmemory"] - STARTUP_BYTES, self.model.peak_bytes
            is_right = peak > room / 4 or self.excuses.grant("eviction with less room")
            assert is_right, f"keys were evicted without need: the data took {peak} of {room} bytes"

    def _check_aging(self):
        """Lets months pass. Whatever has a deadline within them has to go without being touched, and nothing else."""
        units = self.rng.choice((3, 50, 99))
        self.tell(f"all clocks advance by {units * RELATIVE_MS} ms")
        for node in self.driver.nodes:
            node.set_clock(units * RELATIVE_MS + RELATIVE_MS // 100)  # a deadline may stem from a clock that was ahead
        expected = self.model.expire(units)
        self.history.record([self.model.families], -inf)

        def has_expired(node):
            self.last_refusal = text = ask(node, "INFO keyspace")
            found = [sum(map(int, re.findall(name + rb"=(\d+)", text))) for name in (b"expires", b"subexpiry")]
            return all(count <= most for count, most in zip(found, expected))

        self.driver.sleep(0.1)
        for node in self.voters():
            self.insist(lambda node=node: has_expired(node), f"keys and fields expire, down to {expected}")
        self.check_present("the aged cluster", self.read_all())

    def _check_shrinking(self):
        """Without data, and without followers that hold the log, little memory and disk may stay in use."""
        self.tell("all data is deleted")
        self.insist(lambda: ask(self.any_node(self.rng), "FLUSHALL", "FUNCTION FLUSH"), "a flush works")

        def is_small(node):
            ask(node, "SET last 1", "DEL last", "BGREWRITEAOF")
            memory = sum(map(int, re.findall(rb"mem_account_(?:keys|values):(\d+)", ask(node, "INFO memory"))))
            self.last_refusal = f"node {node.id} has {memory} bytes in memory, and on its disk {node.leftovers()}"
            return memory < STARTUP_BYTES + EMPTY_BYTES_MAX and not node.leftovers()

        for node in self.voters():
            self.insist(lambda node=node: is_small(node), "memory and disk shrink")

    # -- for events and clients

    def tell(self, text):
        self.story.append(f"{self.driver.now():8.3f} {text}")

    def nodes(self):
        return [node for node in self.driver.nodes if node.role != "joining"]

    def voters(self):
        return [node for node in self.driver.nodes if node.role == "voter"]

    def any_node(self, rng):
        nodes = [node for node in self.nodes() if node.is_up and (node is not self.long_victim or rng.random() < 0.1)]
        return rng.choice(nodes or self.driver.nodes)

    def wait(self, condition, seconds, pause=0.1):
        """Returns whether a condition comes true in time."""
        end = self.driver.now() + seconds
        while not condition():
            if self.driver.now() >= end:
                return False
            self.driver.sleep(min(pause, end - self.driver.now()))
        return True

    def insist(self, attempt, what):
        """Returns the first true result of some attempts. Without one in time, the run fails."""
        began = self.driver.now()
        while True:
            try:
                if result := attempt():
                    return result
            except Unavailable as error:
                self.last_refusal = str(error)
            waited = self.driver.now() - began
            assert waited < PATIENCE_SECONDS * self.driver.stretch, (
                f"it does not happen that {what}: {self.last_refusal}"
            )
            self.driver.sleep(0.1 + waited / 5)

    def ctl(self, rng, *words, node=None, seconds=5):
        """Runs `makoctl` to its end."""
        options = [*(node or self.any_node(rng)).address(), "--json", "--timeout", seconds]
        return self.finish(self.driver.launch("makoctl", [*options, *words]), words)

    def tool(self, rng, *words):
        return self.finish(self.driver.launch("makoredis", [*words, *self.any_node(rng).address()]), words)

    def finish(self, tool, words=()):
        self.last_tool = tool
        assert self.wait(lambda: tool.status is not None, 7 * PATIENCE_SECONDS, 0.02), f"a tool hangs: {words}"
        assert tool.status in (0, 1, 3) and "Traceback" not in tool.errors(), f"a tool has crashed: {tool.errors()}"
        if tool.status:
            self.last_refusal = tool.errors() or tool.json().get("text")
        if words and words[0] not in ("status", "archive-status"):
            self.tell(f"  {' '.join(map(str, words))}: {self.last_refusal[-200:].strip() if tool.status else 'done'}")
        return tool

    def change_members(self, rng, words, new=None, gone=None, *, stays_up=False):
        """Repeats a change until it is complete, and then stops the node that has left."""

        def is_done():
            node = rng.choice([each for each in self.nodes() if each not in (gone, new)] or [new])
            status = self.ctl(rng, "status", node=node).json()
            roles = {each["id"]: each["role"] for each in status.get("nodes", ())}
            is_added = new is None or roles.get(new.id) in ("voter", "leader")
            is_added |= "replication_factor" in self.plan and new is not None and roles.get(new.id) == "member"
            if roles and is_added and (gone is None or gone.id not in roles):
                return not status["is_changing"] and not any(each["is_changing"] for each in status["shards"])
            self.ctl(rng, *words, node=node)
            return False

        self.driver.leaving.update([gone.id] if gone else [])
        self.insist(is_done, f"a change of members ends: {words}")
        if new is not None:
            new.role = "voter"
        if gone is not None and not stays_up:
            self.await_calm()
            self.driver.sleep(1)
            gone.retire()
        return True

    def write_mark(self, rng):
        """Writes a new value to the key `mark`. A follower that has it has everything before."""
        mark = f"mark{rng.getrandbits(60)}"
        script = [b"EVAL", b"#!lua flags=allow-oom\nreturn redis.call('SET', 'mark', ARGV[1])", b"0", mark.encode()]
        self.driver.sleep(0.7)  # a shard with a slow clock could give it an earlier timestamp
        self.insist(lambda: ask(self.any_node(rng), script), "a write works")
        return mark
