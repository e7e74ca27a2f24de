"""Leaders and coordinators whose messages a story delivers. Keys are `SHARD:NAME`, and `+` before one appends to it."""

import json
from random import Random

from makoredis.data.keyspace import Keyspace
from makoredis.txn.coordinator.coordinator import Coordinator
from makoredis.txn.messages import Answer, Commit, Fate, Lock, Prepare, Prepared, Proposed, Refusal, Refused, Way
from makoredis.txn.replica.replica import Replica
from makoredis.txn.shard.recovery import recover
from makoredis.txn.watermark.tracker import Knowledge
from tests.sim.txn.workload import independent, parts_of, program


class Story:
    """All nodes know all watermarks at once. Transaction number N has node N as its coordinator, and appends N."""

    def __init__(self) -> None:
        self.lines = []
        self.now_us = 100
        self.leaders, self.coordinators, self.in_flight, self.held, self.logged = {}, {}, [], set(), {}

    def run(self, command):
        verb, *words = command.split()
        getattr(self, f"_{verb}")(*words)
        self._settle()
        lines, self.lines = self.lines, []
        return lines

    def _shards(self, count):
        self.knowledge = Knowledge(range(1, int(count) + 1))
        for shard in self.knowledge.shards:
            leader = self.leaders[shard] = recover(
                Replica(shard, Keyspace()), 1, self.knowledge, program, Random(0), 100
            )
            leader.order.stride = 10
        self._replicate()
        self.lines.clear()

    def _ahead(self, shard, micros):
        """A leader's wall clock."""
        self.leaders[int(shard)].wall_ahead_us = int(micros)

    def _begin(self, number, kind, *keys):
        """`independent`; `locking`, which may try; or `queued`, which does not."""
        node, parts = int(number), _parts(number, keys)
        coordinator = self.coordinators[node] = Coordinator(node, node, self.knowledge)
        coordinator.now_us, coordinator.ways.is_contended = self.now_us, kind == "queued"
        if kind == "independent":
            parts = {shard: independent(part) for shard, part in parts.items()}
        is_read_only = not any(key.startswith("+") for key in keys)
        coordinator.begin(node, parts, is_read_only=is_read_only, is_independent=kind == "independent")

    def _single(self, number, *keys):
        [(shard, part)] = _parts(number, keys).items()
        self.leaders[shard].submit(int(number), part)

    def _hold(self, number, shard, kind):
        """Messages of a kind from a coordinator to a shard wait."""
        self.held.add((int(number), int(shard), kind))

    def _release(self, number, shard, kind):
        self.held.remove((int(number), int(shard), kind))

    def _kill(self, number):
        """A coordinator, with all that it has on its way."""
        del self.coordinators[int(number)]
        self.in_flight = [each for each in self.in_flight if each[0] != f"t{number}"]

    def _wait(self, milliseconds):
        """For the leaders."""
        self.now_us += 1000 * int(milliseconds)
        for leader in self.leaders.values():
            leader.tick(self.now_us)

    def _replicate(self, *shards):
        for shard in map(int, shards) if shards else self.leaders:
            leader = self.leaders[shard]
            if leader.take_entry() is not None:
                leader.proposed(leader.chosen_index + 1)
                leader.chosen(leader.chosen_index + 1)
                self.lines.append(f"    {shard} has watermark {leader.closed_ts}")

    def _settle(self):
        while True:
            self._collect()
            due = [each for each in self.in_flight if (each[2].id[0], each[1], type(each[2]).__name__) not in self.held]
            if not due:
                return
            self.in_flight.remove(due[0])
            sender, to, message = due[0]
            self.lines.append(f"{sender}->{to} {_describe(message)}")
            receiver = self.leaders[to] if isinstance(to, int) else self.coordinators.get(int(to[1:]))
            if receiver is not None:
                receiver.step(message)

    def _collect(self):
        for shard, leader in self.leaders.items():
            leader.settle()
            for item in leader.pending.items[self.logged.get(shard, 0) :]:
                record = item.record
                keys = [f"+{effect.key.decode()}" for effect in record.effects] + [
                    key.decode() for _, key in item.reads()
                ]
                self.lines.append(
                    f"    {shard} logs {' '.join(keys)} at {record.ts}{_vector(sorted(item.vector.items()))}"
                )
            self.logged[shard] = len(leader.pending.items)
            output = leader.take_output()
            self.in_flight += [(shard, f"t{node}", message) for node, message in output.to_nodes]
            self.in_flight += [(shard, to, message) for to, message in output.to_shards]
            self.lines += [f"    t{reply.ticket} is answered{_reads([reply.results])}" for reply in output.replies]
        for node, coordinator in self.coordinators.items():
            coordinator.settle()
            messages, finished = coordinator.take_output()
            self.in_flight += [(f"t{node}", shard, message) for shard, message in messages]
            self.lines += [f"    t{node} is {each.verdict.name}{_reads(each.results.values())}" for each in finished]


def _parts(number, keys):
    return parts_of([["append", key[1:], int(number)] if key[0] == "+" else ["r", key, None] for key in keys], {})


def _reads(results):
    return "".join(f" {key}={value}" for each in results for kind, key, value in json.loads(each) if kind == "r")


def _vector(items):
    return " needs " + " ".join(f"{origin[0]}@{ts}" for origin, ts in items) if items else ""


def _describe(message):
    name, vector = type(message).__name__, _vector([(row, row[2]) for row in getattr(message, "vector", [])])
    if isinstance(message, Prepare):
        return f"{name} {Way(message.way).name}{' waits' * message.may_wait}"
    if isinstance(message, Proposed):
        return f"{name} {message.ts or 'later'}{' contended' * message.is_contended}{vector}"
    if isinstance(message, Prepared):
        return f"{name} {message.proposal_ts or 'at once'}{vector}"
    if isinstance(message, Lock | Commit):
        return f"{name} {message.ts}{vector}"
    if isinstance(message, Answer):
        return f"{name} {Fate(message.state).name}"
    return f"{name} {Refusal(message.reason).name}" if isinstance(message, Refused) else name
