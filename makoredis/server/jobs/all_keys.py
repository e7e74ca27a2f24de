"""Commands on all keys, over all shards: at one moment for all of them, except SCAN, which never is.

SCAN's cursor is a place in the order of all keys (`makoredis.data.slot_table`), so it goes from run to run, and it
makes no difference to it when keys move to another shard on the way.

Cluster clients ask every master, and put the answers together: for them DBSIZE, KEYS, RANDOMKEY and SCAN are about the
shards that the node leads (`shares`).
"""

from functools import partial
from typing import Any

from makoredis.base.errors import ClientError
from makoredis.base.record import wire_encode
from makoredis.cluster.node import Node
from makoredis.commands.scan import SCAN_TAKES
from makoredis.commands.scan_options import parse_scan_options
from makoredis.commands.time_series.selections import SELECTIONS, parse, show
from makoredis.data.effects import DeleteDefinition
from makoredis.data.slot_table import POSITION_MAX, position_of
from makoredis.server.info.stats import Stats
from makoredis.server.jobs.jobs import Jobs
from makoredis.server.jobs.operations import Look, Looked, Run, decode_looked, decode_ran
from makoredis.server.jobs.shares import Shares
from makoredis.server.jobs.snapshot_reads import SnapshotReads
from makoredis.server.net.session import Session
from makoredis.server.notify.tracking import TrackingTable
from makoredis.server.request.in_flight import Requests
from makoredis.server.request.keys import lock_on_all
from makoredis.server.request.reach import reads_range
from makoredis.server.routes import FLUSHES, Route
from makoredis.txn.commit.coordinator import Finished
from makoredis.txn.commit.messages import Part
from resp.encode import encode
from resp.replies import OK

RUNS_MAX = 8
"""Over so many runs of keys one SCAN goes while it has found fewer keys than it may: over all of a few shards that have
few keys, as clients expect of a small keyspace, and not over each of a thousand runs where slots were moved a lot."""
CURSOR_DIGITS_MAX = 20


class AllKeys:
    """Runs them for this node's clients."""

    def __init__(
        self, node: Node, stats: Stats, tracking: TrackingTable, requests: Requests, snapshot: SnapshotReads, jobs: Jobs
    ) -> None:
        self.node = node
        self.stats = stats
        self.tracking = tracking
        self.requests = requests
        self.snapshot = snapshot
        self.jobs = jobs
        self.shards = node.shards
        self.shares = Shares(node)

    def start(self, session: Session, route: Route, argv: list[bytes]) -> None:
        """Runs DBSIZE, KEYS, RANDOMKEY, SCAN, FLUSHALL, FLUSHDB, SWAPDB, a range or one of `SELECTIONS`."""
        refusal = self.node.full_disk.refusal if route.is_write else None
        if refusal is not None:
            # The leaders know of their disks; but what all of them do none can refuse alone, and it is little to write.
            session.answer(self.stats.error_reply(ClientError(refusal)))
        elif route.is_write:
            self._change(session, route, argv)
        elif reads_range(route.row):
            self.jobs.begin_on_all(session, route, argv)
        elif route.name == "SCAN":
            _Scan(self, session, route, argv).go_on()
        else:
            self._look(session, route, argv)

    def _change(self, session: Session, route: Route, argv: list[bytes]) -> None:
        """Has every shard do the same to its part of whole databases."""
        operation = wire_encode(Run(session.protocol, [(session.database, argv)], False, is_on_all_keys=True))
        part = Part(operation, lock_on_all(is_exclusive=True), after_ts=session.seen_ts)
        parts = {int(shard): part for shard in self.shards.slots.shards}

        def finished(result: Finished) -> None:
            ran = [decode_ran(each) for each in result.results.values()]
            micros = max(sum(each.micros) for each in ran)

            def answer() -> None:
                self.answer(session, route, argv, ran[0].replies[0], micros)
                if route.name in FLUSHES:
                    self.tracking.emptied(result.ts)

            # Indexes and dictionaries go with the keys of the first database, as `commands.databases` has it.
            is_first = route.name == "FLUSHALL" or (route.name == "FLUSHDB" and not session.database)
            names = self.node.definitions().catalog if is_first and ran[0].replies[0] == OK.encoded else {}
            self.jobs.define(session, [DeleteDefinition(name) for name in names], answer)

        again = partial(self._change, session, route, argv)
        self.requests.coordinate(session, parts, finished, again, is_read_only=False)

    def _look(self, session: Session, route: Route, argv: list[bytes]) -> None:
        operation = Look(session.database, argv)
        # As in Redis's cluster, where clients ask any node for time series.
        everything = [int(each) for each in self.shards.slots.shards]
        shards = everything if route.name in SELECTIONS else self.shares.shards_of(session)
        if not shards or (self.snapshot.may_read(session) and self._is_local(shards)):
            if shards == everything:  # the snapshot may still have keys in a shard that is closing
                shards = [int(each) for each in self.shards.slots.set.replicated()]
            self._reply(session, route, argv, [self.snapshot.look(operation, shard)[0] for shard in shards])
            return
        encoded = wire_encode(operation)
        parts = {shard: Part(encoded, lock_on_all(is_exclusive=False)) for shard in shards}

        def finished(result: Finished) -> None:
            self._reply(session, route, argv, [decode_looked(each) for each in result.results.values()])

        again = partial(self._look, session, route, argv)
        self.requests.coordinate(session, parts, finished, again, is_read_only=True)

    def _is_local(self, shards: list[int]) -> bool:
        """Whether the snapshot has these shards. If they are all, that includes one that is being removed."""
        is_all = len(shards) == len(self.shards.slots.shards)
        return self.snapshot.has_all() if is_all else all(map(self.snapshot.has_all, shards))

    def _reply(self, session: Session, route: Route, argv: list[bytes], parts: list[Looked]) -> None:
        if any(part.is_partial for part in parts):  # a compaction is here, and its source elsewhere
            self.jobs.begin_on_all(session, route, argv)
            return
        errors = [part.error for part in parts if part.error]
        reply: Any
        if errors:
            reply = self.stats.error_reply(ClientError(errors[0]))
        elif route.name == "DBSIZE":
            reply = sum(part.number for part in parts)
        elif route.name in SELECTIONS:
            series = [each for part in parts for each in part.series]
            reply = show(parse(route.name, argv[1:]), series, session.protocol)
        elif route.name == "KEYS":
            reply = [key for part in parts for key in part.keys]
        else:
            found = [part for part in parts if part.keys]
            weights = [max(1, part.number) for part in found]
            rng = self.node.rng
            reply = rng.choices(found, weights)[0].keys[0] if found else None
        micros = max([part.micros for part in parts], default=0)
        self.answer(session, route, argv, encode(reply, session.protocol), micros)

    def answer(self, session: Session, route: Route, argv: list[bytes], reply: bytes, micros: int) -> None:
        """Counts the slowest shard's time: they all work at once."""
        self.requests.accounts.answered(session, route, argv, reply, micros)
        self.requests.reply(session, reply)


class _Scan:
    """One SCAN: goes on at the cursor, over at most `RUNS_MAX` runs of keys, each of which is in one shard."""

    def __init__(self, owner: AllKeys, session: Session, route: Route, argv: list[bytes]) -> None:
        self.owner, self.session, self.route, self.argv = owner, session, route, argv
        self.is_number = argv[1].isdigit() and len(argv[1]) <= CURSOR_DIGITS_MAX
        self.tag, self.ranges, self.place = owner.shares.scan(session, int(argv[1]) if self.is_number else 0)
        self.found: list[bytes] = []
        self.runs = 0
        self.micros = 0

    def go_on(self) -> None:
        owner, session, argv = self.owner, self.session, self.argv
        at = min(self.place, POSITION_MAX)
        first, end = next((each for each in self.ranges if each[1] >= at), (0, -1))
        if end < 0:
            self._answer([b"0", self.found])
            return
        self.place, at = max(self.place, first), max(at, first)
        _, last, shard = owner.shards.slots.table.run_at(at)
        last = min(last, end)
        cursor = b"%d" % self.place if self.is_number or self.runs else argv[1]  # a shard says what is wrong with it
        operation = Look(session.database, [argv[0], cursor, *argv[2:]], shard, at, last)
        if owner.snapshot.may_read(session) and owner.snapshot.has_all(shard) and owner.snapshot.has_run(operation):
            self._looked(owner.snapshot.look(operation, shard)[0], last)
            return
        part = Part(wire_encode(operation), lock_on_all(is_exclusive=False))
        owner.requests.ask(
            session, shard, part, lambda results, ts: self._looked(decode_looked(results), last), self.go_on
        )

    def _looked(self, looked: Looked, last: int) -> None:
        self.runs += 1
        self.micros += looked.micros
        if looked.error:
            self._answer(self.owner.stats.error_reply(ClientError(looked.error)))
            return
        self.found += [key for key in looked.keys if position_of(key) <= last]
        if 0 < looked.number <= last:
            self._answer([b"%d" % (self.tag + looked.number), self.found])
        elif last >= self.ranges[-1][1]:
            self._answer([b"0", self.found])
        elif self.runs < RUNS_MAX and len(self.found) < parse_scan_options(tuple(self.argv[2:]), SCAN_TAKES).count:
            self.place = last + 1
            self.go_on()
        else:
            self._answer([b"%d" % (self.tag + last + 1), self.found])

    def _answer(self, reply: Any) -> None:
        self.owner.answer(self.session, self.route, self.argv, encode(reply, self.session.protocol), self.micros)
