"""Commands on all keys, over all shards: at one moment for all of them, except SCAN, which never is.

SCAN's cursor is a place in the order of all keys (`makoredis.data.slot_table`), so it goes from run to run, and it
makes no difference to it when keys move to another shard on the way.

Cluster clients ask every master, and put the answers together: for them DBSIZE, KEYS, RANDOMKEY and SCAN are about the
shards that the node leads (`shares`).

A question to an index is such a command: each shard finds what it has, and one node shows it. Definitions of indexes
are part of the group that every node has; the shards are told them with each question.
"""

import traceback
from collections.abc import Callable
from functools import partial
from typing import Any

from makoredis.base import console
from makoredis.base.errors import ClientError, Fatal, ReplyTooLong
from makoredis.base.levels import REPLY_LIMITS
from makoredis.base.record import from_wire_text, wire_encode
from makoredis.cluster.group.full_disk import refusal_for
from makoredis.commands.databases import flushed_definitions
from makoredis.commands.scan import SCAN_TAKES
from makoredis.commands.scan_options import parse_scan_options
from makoredis.commands.search.definitions import options_of_drop, what_to_drop
from makoredis.commands.search.engine import engine_of
from makoredis.commands.search.questions import QUESTIONS, Asker, index_asked, with_dialect
from makoredis.commands.time_series.selections import SELECTIONS
from makoredis.data.effects import DeleteDefinition, Effect
from makoredis.data.slot_table import POSITION_MAX, position_of
from makoredis.search.catalog import index_entry
from makoredis.server.execute.definitions import seen_dictionaries
from makoredis.server.execute.handlers import INTERNAL_ERROR, Handlers
from makoredis.server.execute.looks import is_behind, joined
from makoredis.server.execute.operations import Look, Looked, RunPart, decode_looked, decode_voted
from makoredis.server.execute.wire import message_of
from makoredis.server.lookup.keys import lock_on_all
from makoredis.server.lookup.reach import reads_range
from makoredis.server.lookup.routes import FLUSHES, Route
from makoredis.server.request.router import Router
from makoredis.server.request.shares import Shares
from makoredis.server.sessions.caller import Caller
from makoredis.server.sessions.request import Request
from makoredis.server.sessions.session import Session
from makoredis.server.state.reply_limit import STEP_BYTES_MIN
from makoredis.server.turn.clock import TurnClock
from makoredis.txn.coordinator.attempt import Finished
from makoredis.txn.messages import Part
from resp.encode import encode, estimated_size
from resp.replies import OK, Raw

RUNS_MAX = 8
"""Over so many runs of keys one SCAN goes while it has found fewer keys than it may: over all of a few shards that have
few keys, as clients expect of a small keyspace, and not over each of a thousand runs where slots were moved a lot."""
CURSOR_DIGITS_MAX = 20

_Plan = Callable[[Session, Route, list[bytes]], None]


class AllKeys:
    """Runs them for this node's clients."""

    def __init__(self, clock: TurnClock, handlers: Handlers, router: Router) -> None:
        self.node = router.node
        self.clock = clock
        self.handlers = handlers
        self.router = router
        self.snapshot = router.snapshot
        self.shards = router.shards
        self.shares = Shares(router.node)

    def start(self, session: Session, route: Route, argv: list[bytes]) -> None:
        """Runs a command whose reach is all keys; the reply follows."""
        refusal = self.router.facts.refusal(session, route, argv)
        if refusal is not None:
            session.answer(self.handlers.stats.error_reply(refusal))
            return
        if session.tracking is not None:
            self.router.tracking.asks(session, [(route, argv)])
        lacks_definitions = route.row.group == "search" and not self.node.is_member() and self.shards.slots.sole_shard()
        if lacks_definitions or route.name == "FT._DROPINDEXIFX" or reads_range(route.row):
            self.router.start_command(session, route, argv)  # it needs values of several shards at once
        elif route.name == "FT.CURSOR":  # cursors are where they were opened
            session.answer(self.handlers.call_own(session, route, argv))
        elif route.name in ("FT.DROPINDEX", "FT.DROP"):
            self._drop(session, route, argv)
        elif route.name == "SCAN":
            _Scan(self, session, route, argv).go_on()
        elif not route.is_write:
            self._look(session, route, argv)
        elif (text := refusal_for(self.node.full_disk.refusal, [route.row])) is not None:
            # The leaders know of their disks; but what all of them do none can refuse alone, and it is little to write.
            session.answer(self.handlers.stats.error_reply(ClientError(text)))
        else:
            self._change_databases(session, route, argv)

    def _change_databases(self, session: Session, route: Route, argv: list[bytes]) -> None:
        is_first = route.name == "FLUSHALL" or (route.name == "FLUSHDB" and not session.database)
        dropped = flushed_definitions(self.node.definitions()) if is_first else []
        each = _request(session.caller, session.database, route, argv)
        self._change(session, route, argv, each, dropped, self._change_databases)

    def _drop(self, session: Session, route: Route, argv: list[bytes]) -> None:
        """Runs FT.DROPINDEX or FT.DROP: if documents are meant, too, each shard deletes its own first."""
        catalog, name, options = self.node.definitions().catalog, argv[1], argv[2:]
        try:
            if route.name == "FT.DROP":
                options = options_of_drop(catalog, name, options)
            definition, has_documents = what_to_drop(catalog, name, options)
        except ClientError as error:
            self.answer(session, route, argv, error, 0)
            return
        if has_documents:
            entry = index_entry(definition.name)
            clear, words = self.handlers.routes.by_name["MAKO|CLEAR"], [b"MAKO", b"CLEAR", wire_encode(definition)]
            self._change(session, route, argv, _request(session.caller, 0, clear, words), [entry], self._drop)
        else:  # the leader looks up the name, which may stand for another index by then
            session.request.take_shown(route, argv)
            self.router.metadata.run(session)

    def _change(
        self, session: Session, route: Route, argv: list[bytes], each: Request, dropped: list[bytes], plan: _Plan
    ) -> None:
        """Has every shard run `each` on its part of whole databases. Unless that fails, `dropped` leave the catalog.

        Args:
            plan: has called this method. A retry calls it again, because the definitions may have changed.
        """
        operation = wire_encode(RunPart(message_of(self.handlers.scripting, [each]), self.clock.now_ms, 1, True))
        part = Part(operation, lock_on_all(is_exclusive=True), after_ts=session.seen_ts)
        seen_ts, dictionaries = self.node.definitions_ts(), seen_dictionaries(self.node, dropped)

        def finished(result: Finished) -> None:
            ran = [decode_voted(results) for results in result.results.values()]
            reply = next((one.replies[0] for one in ran if one.replies != [OK.encoded]), OK.encoded)
            micros = max(sum(one.nanos) for one in ran) // 1000

            def answer() -> None:
                self.answer(session, route, argv, Raw(reply), micros)
                if route.name in FLUSHES:
                    self.router.tracking.emptied(result.ts)

            changes: list[Effect] = [DeleteDefinition(name) for name in dropped if reply == OK.encoded]
            self.router.metadata.define(session, changes, seen_ts, dictionaries, answer)

        parts = {int(shard): part for shard in self.shards.slots.shards}
        self.router.coordinate(session, parts, finished, partial(plan, session, route, argv), is_read_only=False)

    def _look(self, session: Session, route: Route, argv: list[bytes]) -> None:
        operation = Look(session.database, argv, client=self.client_of(session))
        if route.name in QUESTIONS:
            space = self.node.definitions()
            denial = self.handlers.scripting.acl.unnamed_refusal(session, route.row, argv)
            try:
                if denial is not None:  # at a retry, the name may stand for another index
                    raise denial
                definition = index_asked(route.name, space.catalog, argv[1])
            except ClientError as error:
                self.answer(session, route, argv, error, 0)
                return
            words = with_dialect(route.name, argv[2:], space.config.search_dialect)
            limit = self.router.conditions.reply_limit.step_bytes_max if self.node.levels.active >= REPLY_LIMITS else 0
            client, room = operation.client, session.reply_limit(limit)
            operation = Look(0, [*argv[:2], *words], definition=definition, client=client, reply_bytes_max=room)
        # As in Redis's cluster, where clients ask any node for time series.
        everything = [int(each) for each in self.shards.slots.shards]
        shards = everything if route.name in SELECTIONS or route.name in QUESTIONS else self.shares.shards_of(session)
        reply = partial(self._reply, session, route, argv, operation)
        if not shards or (self.snapshot.may_read(session) and self._is_local(shards)):
            if shards == everything:  # the snapshot may still have keys in a shard that is closing
                shards = [int(each) for each in self.shards.slots.set.replicated()]
            reply([self.snapshot.look(operation, shard) for shard in shards])
            return
        part = Part(wire_encode(operation), lock_on_all(is_exclusive=False), after_ts=session.seen_ts)

        def finished(result: Finished) -> None:
            reply([decode_looked(result.results[shard]) for shard in sorted(result.results)])

        again = partial(self._look, session, route, argv)
        if len(shards) == 1 and len(everything) > 1:  # a cluster client adds these up, so they have no common moment
            self.router.requests.ask(session, shards[0], part, lambda one: reply([decode_looked(one.results)]), again)
        else:
            self.router.coordinate(session, dict.fromkeys(shards, part), finished, again, is_read_only=True)

    def client_of(self, session: Session) -> tuple[int, str, bytes]:
        """Returns `Look.client`."""
        return self.node.incarnation, session.address, session.name

    def _is_local(self, shards: list[int]) -> bool:
        """Whether the snapshot has these shards. If they are all, that includes one that is being removed."""
        is_all = len(shards) == len(self.shards.slots.shards)
        return self.snapshot.has_all() if is_all else all(map(self.snapshot.has_all, shards))

    def _reply(self, session: Session, route: Route, argv: list[bytes], operation: Look, parts: list[Looked]) -> None:
        if is_behind(parts):
            session.wait.restart()  # the index is being built, which is progress
            self.router.requests.begin(session)
            self.router.retry_later(session, partial(self._look, session, route, argv))
            return
        if any(part.is_partial for part in parts):  # a compaction is here, and its source elsewhere
            self.router.start_command(session, route, argv)
            return
        try:
            found = joined(route.name, operation, parts, partial(self._asker, session), self.node.rng)
            size = estimated_size(found)
            if size > STEP_BYTES_MIN and size > self.router.conditions.reply_limit.room_of(session):
                raise ReplyTooLong
            reply: Raw | ClientError = Raw(encode(found, session.protocol))
        except ClientError as error:
            reply = error
        except Fatal:
            raise
        except Exception:  # noqa: BLE001 - a read has changed nothing, so its failure must not end the node
            console.log("error", f"{route.name} failed:\n{traceback.format_exc()}")
            reply = ClientError(INTERNAL_ERROR.text.decode())
        self.answer(session, route, argv, reply, max([part.micros for part in parts], default=0))

    def _asker(self, session: Session) -> Asker:
        room = self.router.conditions.reply_limit.room_of(session)
        return Asker(session.protocol, self.clock.now_ms, engine_of(self.node.definitions()).kept, room)

    def answer(self, session: Session, route: Route, argv: list[bytes], reply: Any, micros: int) -> None:
        """Sends a reply, or a ClientError. Counts the slowest shard's time: they all work at once."""
        if isinstance(reply, ClientError):
            reply = self.handlers.stats.error_reply(reply)
        data = encode(reply, session.protocol)
        self.router.accounts.count(session, route, argv, 1000 * micros)
        self.router.clients.reply(session, data)


def _request(caller: Caller, database: int, route: Route, argv: list[bytes]) -> Request:
    request = Request(0, database, 2, caller)
    request.set_commands([route], [argv])
    return request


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
        client = owner.client_of(session)
        operation = Look(session.database, [argv[0], cursor, *argv[2:]], shard, at, last, None, client)
        if owner.snapshot.may_read(session) and owner.snapshot.has_all(shard) and owner.snapshot.has_run(operation):
            self._looked(owner.snapshot.look(operation, shard), last)
            return
        part = Part(wire_encode(operation), lock_on_all(is_exclusive=False))
        owner.router.requests.ask(
            session, shard, part, lambda reply: self._looked(decode_looked(reply.results), last), self.go_on
        )

    def _looked(self, looked: Looked, last: int) -> None:
        self.runs += 1
        self.micros += looked.micros
        if looked.error:
            self._answer(ClientError(from_wire_text(looked.error)))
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
        self.owner.answer(self.session, self.route, self.argv, reply, self.micros)
