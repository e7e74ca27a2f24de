"""Fails a simulated run in which a reply, a message or a replica is late without an outage that touches it.

Time counts only while `Outages` has no excuse. So beside a fault, everything has the time of docs/guarantees.md, and
then the time that it has without one.
"""

from collections.abc import Callable, Collection
from dataclasses import dataclass
from functools import partial
from typing import Any

from makoredis.commands.table import TABLE
from tests.swarm.contents import short
from tests.swarm.model import name_of
from tests.swarm.outages import Outages

LOOK_US = 25_000
WAIT_SECONDS = 1.0
"""Anything may take this long."""
COMMAND_SECONDS, COMMAND_MESSAGES = 0.02, 6
"""A request may also wait for each command that is under way, which takes this time and so many message delays."""
COMMAND_BYTES = 200
"""A request counts as one more command for each multiple of this size."""
SLOW_ROWS = {"replication_factor": 1, "standby": 2, "maxmemory": 2, "long-values": 2, "large-collections": 2}
SLOW_ROWS |= {"forced-tie": 3, "forced-damaged-snapshot": 3, "forced-forgotten-snapshot": 3}
"""With these rows, anything may take so many seconds longer. A planner moves leaders at any moment, for example."""
PEERS_SECONDS = 1.0
"""What needs every node may wait this much longer for one that lags."""
CHANGE_SECONDS = 2.0
"""A request may take this much longer beside a change of leaders, members or slots."""
CHECKPOINT_PAUSES = 5
"""What waits for a slow checkpoint may take so many of its longest pauses."""
ATTEMPTS_MAX, SPARE_ATTEMPTS = 4, 100
"""In a storm's calm, the coordinators may take the first number of attempts per command, and the second in all."""
LOCAL = ("MULTI", "EXEC", "DISCARD", "UNWATCH", "SELECT", "PING", "ECHO", "HELLO", "AUTH", "READONLY", "READWRITE")
LOCAL += ("CLIENT|REPLY", "MAKO|ATOMIC", "MAKO|ONCE", "MAKO|RESTORE", "EVAL", "EVAL_RO", "SCAN", "DBSIZE", "KEYS")
"""These commands may have no keys, and yet wait for no other node than leaders."""
UNBOUNDED = ("WAIT", "SAVE", "MEMORY|PURGE")
MOVES = ("reshard", "busy-key", "add-shard", "remove-shard", "first_shards")
RETRYING = ("archive", "standby", "old-release", "queues")
"""With these rows, tools or woken workers begin transactions that no counted command explains."""


@dataclass(eq=False)
class Wait:
    what: object
    is_over: Callable[[], object]
    excused_until: Callable[[], float]
    began: float
    commands: int = 0
    further_seconds: float = 0
    rivals: int = 0
    """At most this many commands have been under way beside it."""


class Deadlines:
    """Looks at all that is expected, at short intervals of simulated time."""

    def __init__(self, run: Any) -> None:
        self.run, self.driver, self.outages = run, run.driver, Outages(run)
        self._waits, self._replicas = list[Wait](), dict[tuple[int, int], Wait]()
        self._command_seconds = COMMAND_SECONDS + COMMAND_MESSAGES * (run.plan["peer_delay_ms"] or 0) / 1000
        self._checkpoint_seconds = CHECKPOINT_PAUSES * (run.plan["slow-checkpoints"] or 0) / 1000
        self._usual_seconds = WAIT_SECONDS + max([0, *(each for name, each in SLOW_ROWS.items() if name in run.plan)])
        self._usual_seconds += self._checkpoint_seconds * ("maxmemory" in run.plan)  # writers wait for checkpoints
        self._attempts, self._attempts_left = dict[int, int](), SPARE_ATTEMPTS
        self._look()

    def count_commands(self, requests: list[list[bytes]]) -> None:
        """Grants the attempts of some requests. A script may need one for each key that it finds in its arguments."""
        counts = (len(words) if words[0].upper().startswith((b"EVAL", b"FCALL")) else 0 for words in requests)
        self._attempts_left += ATTEMPTS_MAX * len(requests) + sum(counts)

    def expect(self, what: object, is_over: Callable[[], object]) -> Wait:
        """Expects something that may need every node and every shard."""
        wait = Wait(what, is_over, partial(self.outages.until, None), self.driver.now())
        wait.further_seconds = PEERS_SECONDS
        self._waits.append(wait)
        return wait

    def expect_reply(self, node: Any, requests: list[list[bytes]], own_keys: Collection[bytes], is_over: Any) -> None:
        """Expects the next reply to some requests.

        Args:
            own_keys: all of their keys, if no other request can have locked them. In one shard, they need only that.
        """
        rows = {name: TABLE.get(name) for name in map(name_of, requests)}
        if any(name in UNBOUNDED or (row and _may_wait(name, row)) for name, row in rows.items()):
            return
        wait = self.expect(requests, is_over)
        wait.commands = len(requests) + sum(len(word) for words in requests for word in words) // COMMAND_BYTES
        if node.is_up and all(name in LOCAL or (row and row.key_specs) for name, row in rows.items()):
            shards = {*map(node.process.node.shards.slots.shard_of, own_keys)}
            is_apart = len(shards) == 1 and not self.run.plan.has(*MOVES)
            wait.excused_until = partial(self.outages.until, node.id, shards if is_apart else None)
            wait.further_seconds = 0

    def _look(self) -> None:
        self.driver.network.clock.after(LOOK_US, self._look)
        self.outages.look()
        for wait in [each for each in self._waits if each.is_over()]:  # one that ends may add others
            self._waits.remove(wait)
        self._follow_replicas()
        commands = sum(each.commands for each in self._waits)
        for wait in self._waits:
            wait.rivals = max(wait.rivals, commands)
            self._judge(wait, self.driver.now() - max(wait.began, wait.excused_until()), self._allowed_seconds(wait))
        self._check_attempts(commands)

    def _check_attempts(self, commands: int) -> None:
        now, before, nodes = self.driver.now(), self._attempts, self.driver.nodes
        self._attempts = {each.id: each.process.node.shards.coordinator.attempts for each in nodes if each.is_up}
        self._attempts_left -= sum(self._attempts.values()) - sum(before.values())
        is_counted = self.run.load.is_on and not (self.run.excuses.running() or self.run.plan.has(*MOVES, *RETRYING))
        if not is_counted or self.outages.until(None) > now:
            self._attempts_left = SPARE_ATTEMPTS + ATTEMPTS_MAX * commands
        assert self._attempts_left >= 0, f"requests take many attempts without a fault: until {now:.3f}"

    def _allowed_seconds(self, wait: Wait) -> float:
        is_changing = self.outages.changed_at > wait.began - CHANGE_SECONDS
        further_seconds = wait.further_seconds + CHANGE_SECONDS * is_changing
        return self._usual_seconds + further_seconds + wait.rivals * self._command_seconds

    def _judge(self, wait: Wait, seconds: float, allowed_seconds: float) -> None:
        assert seconds <= allowed_seconds, (
            f"something is late without a cause: from {wait.began:.3f} to {self.driver.now():.3f}, "
            f"of which {seconds:.3f} s have no excuse: {short(wait.what)}"
        )

    def _follow_replicas(self) -> None:
        """Expects each replica that lacks committed entries to apply some, or to get a piece of a snapshot."""
        nodes = {each.id: each for each in self.driver.nodes if each.is_up}
        for shard, leader in (pair for each in nodes.values() for pair in each.process.node.shards.groups.items()):
            for at in sorted(nodes.keys() & leader.core.state.peers.keys()) if leader.is_leader else ():
                old, progress = self._replicas.get((shard, at)), _progress(nodes[at], shard)
                if progress and progress[0] < leader.core.state.log.commit_index and (old is None or old.is_over()):
                    is_over = partial(_has_moved_on, nodes[at], progress, leader, leader.core.state.term)
                    wait = self._replicas[shard, at] = self.expect(f"node {at} catches up in group {shard}", is_over)
                    wait.excused_until = partial(self._replica_excused_until, at)
                    wait.further_seconds += self._checkpoint_seconds

    def _replica_excused_until(self, node: int) -> float:
        return max(self.outages.nodes[node], self.outages.of_shards(None))


def _may_wait(name: str, row: Any) -> bool:
    return "blocking" in row.flags or ("admin" in row.flags and name not in LOCAL)


def _progress(node: Any, shard: int) -> tuple[int, int] | None:
    keeper = node.process.node.keepers.of.get(shard)
    return (keeper.checkpointer.replica.applied_index, keeper.receiver.received_bytes) if keeper else None


def _has_moved_on(node: Any, progress: tuple[int, int], leader: Any, term: int) -> bool:
    state = leader.core.state
    leads = any(
        each.is_up and each.process.node.shards.groups.get(leader.shard) is leader for each in node.driver.nodes
    )
    is_owed = leads and node.is_up and state.is_leader and state.term == term and node.id in state.peers
    return not is_owed or _progress(node, leader.shard) != progress
