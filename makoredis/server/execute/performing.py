"""What a leader runs when a transaction has its locks: a request, or an operation (`operations`).

Either sees the keyspace of its shard alone, so its sender has made sure that its keys are there.
"""

import traceback
from collections.abc import Callable
from functools import partial
from random import Random
from typing import Any, Final

from makoredis.base import console
from makoredis.base.errors import ClientError, Fatal, Unreadable
from makoredis.base.record import changed, to_wire_text, wire_encode
from makoredis.base.uptime import monotonic
from makoredis.cluster.net.batch_messages import Result, Stop
from makoredis.cluster.node import Node
from makoredis.commands.search.questions import QUESTIONS
from makoredis.commands.time_series.selections import SELECTIONS, find, parse
from makoredis.data.access import REPLY_BYTES_CEILING, Access
from makoredis.data.effects import Delete, PutValue
from makoredis.data.slot_table import POSITION_MAX
from makoredis.data.values import Hash
from makoredis.server.execute import limits
from makoredis.server.execute.definitions import apply_changes, lent, note_changes
from makoredis.server.execute.handlers import INTERNAL_ERROR, Handlers, as_sent
from makoredis.server.execute.loop import Execution
from makoredis.server.execute.operations import (
    Administer,
    Asked,
    Expire,
    Fetch,
    Fetched,
    Log,
    Look,
    Looked,
    RunOnDefinitions,
    RunPart,
    Surveyed,
    Voted,
    decode_operation,
)
from makoredis.server.execute.values import delta_of, fetch, has_large, survey
from makoredis.server.execute.wire import requests_in
from makoredis.server.lookup.routes import Route
from makoredis.server.notify.pubsub import PubSub
from makoredis.server.scripts.libraries import SameLibraries
from makoredis.server.sessions.caller import ADMITTED, SERVER
from makoredis.server.sessions.request import NO_NANOS, WHOLE, Request
from makoredis.server.state.conditions import Conditions
from makoredis.server.turn.clock import TurnClock
from makoredis.txn.messages import WatchedKey
from makoredis.txn.shard.participant import Participant
from makoredis.txn.shard.slot_routing import moved
from resp.encode import encode
from resp.replies import Error

FIELDS_PER_STEP: Final = 128
"""One `Expire` deletes this many fields of the hashes that have many expired ones."""
_NOT_LENT: Final = "ERR a value is too large to be lent"
"""No client sees it: the request then takes another path."""


class Performer:
    """Runs them on the shards that this node leads."""

    def __init__(
        self,
        node: Node,
        clock: TurnClock,
        conditions: Conditions,
        handlers: Handlers,
        pubsub: PubSub,
    ) -> None:
        self.node = node
        self.clock = clock
        self.conditions = conditions
        self.handlers = handlers
        self.routes = handlers.routes
        self.scripting = handlers.scripting
        self.libraries = SameLibraries(node, handlers.routes)
        self._count_receivers = pubsub.count_receivers

    def run_request(self, request: Request, shard: int, access: Access) -> bytes:
        """Runs a request as a transaction of its own. Returns its encoded `Result`."""
        self.node.note_local_command(is_running=True)
        results = self._guarded(access, partial(self._run_request, access, request, shard), None)
        self.node.note_local_command(is_running=False)
        return results

    def run_part(self, access: Access, encoded: bytes) -> bytes:
        """Does a shard's part of a transaction."""
        operation = decode_operation(encoded)
        if type(operation) is RunPart and self.node.shards.leader_on(access.space).is_running_decided:
            return self._run_decided(access, operation)
        return self._guarded(access, partial(self._perform, access, operation), operation)

    def _run_decided(self, access: Access, operation: RunPart) -> bytes:
        """Runs a part of an independent transaction, which nothing may refuse any more. Empty: it cannot be run."""
        self._begin_access(access)
        [request] = requests_in(self.scripting, operation.batch)
        if len(request.routes) < len(request.commands):
            return b""
        execution = self._begin(access, request)
        execution.refusal = None
        replies = execution.run_all(request, operation, is_decided=True)
        return wire_encode(Voted(replies, request.nanos, []))

    def _begin_access(self, access: Access) -> None:
        """Reads the clock again: a deadline must not count from before a slow script."""
        assert access.clock is not None
        self.clock.advance()
        access.read_clock(access.clock, self.clock.wall_us)
        access.count_receivers = self._count_receivers

    def _guarded(self, access: Access, run: Callable[[], bytes], operation: object) -> bytes:
        self._begin_access(access)
        error = INTERNAL_ERROR
        try:
            results = run()
            self.conditions.oversize.check(access, results)
            return results
        except Unreadable as damage:
            console.log("error", str(damage))
            if type(operation) is Fetch:
                access.rollback()
                return wire_encode(Surveyed([], error=to_wire_text(f"{damage.code} {damage}")))
            error = self.handlers.stats.error_reply(ClientError(f"{damage.code} {damage}"))
        except Fatal:
            raise
        except ClientError as refusal:  # too large; or a command that only a newer version knows
            error = self.handlers.stats.error_reply(refusal)
        except Exception:  # noqa: BLE001 - a request ends here: what it ran into must not end the node
            if type(operation) is not RunPart or operation.is_on_all_keys:  # else it recurs at the coordinator
                console.log("error", f"a command failed:\n{traceback.format_exc()}")
        access.rollback()
        return _failed(operation, error)

    def _perform(self, access: Access, operation: object) -> bytes:
        """Does what an operation says, on the keyspace of its shard."""
        if type(operation) is RunPart:
            return wire_encode(self._run_part(access, operation))
        if type(operation) is Fetch:
            return wire_encode(self._fetch(access, operation))
        if type(operation) is RunOnDefinitions:
            return wire_encode(self._run_on_definitions(access, operation))
        if type(operation) is Administer:
            return self._administer(access, operation)
        if type(operation) is Log:
            times = self.node.shards.leader_on(access.space).written.definitions
            apply_changes(access, operation.changes, times, operation.seen_ts, operation.dictionaries)
            access.notices += operation.notices
        if type(operation) is Look:
            redirection = _elsewhere(access, operation.owner, operation.first, operation.last)
            return redirection or wire_encode(self._look(access, operation))
        if type(operation) is Expire:
            _expire(access, operation.keys)
        return b""

    def _look(self, access: Access, operation: Look) -> Looked:
        looked, slow = look(self.handlers, access, operation), self.handlers.slow
        if operation.client is not None and 1000 * looked.micros >= slow.nanos_min:
            incarnation, address, name = operation.client
            if incarnation != self.node.incarnation and not access.lacks_index:
                row = self.routes.find(operation.words).row
                slow.note(row, operation.words, looked.micros, address, name, is_forwarded=True)
        return looked

    def _administer(self, access: Access, operation: Administer) -> bytes:
        route, members = self.routes.find_admitted(operation.words), self.node.metadata.core
        last_index = members.status().last_index
        reply = self.handlers.call_own(self.scripting.stand_in(SERVER), route, operation.words)
        if members.status().configuration_index > last_index:
            access.force_record()  # so the reply waits until the new configuration is committed
        return encode(reply, operation.protocol)

    def _begin(self, access: Access, request: Request, *, is_leader: bool = False) -> Execution:
        """For `is_leader` see the participant of an `Execution`."""
        access.is_replica = not request.is_write
        participant = self.node.shards.leader_on(access.space) if is_leader else None
        execution = Execution(self.handlers, access, participant, is_write=request.is_write, is_shared=False)
        execution.refusal = self.conditions.leader_refusal(access.space)
        # A transaction that is too large fails its first step, so it has no other while sizes are measured.
        execution.limit(-1 if self.conditions.oversize.is_measured() else limits.PIPELINE_SECONDS_MAX)
        return execution

    def _run_request(self, access: Access, request: Request, shard: int) -> bytes:
        redirection = _elsewhere(access, shard, 0, POSITION_MAX) if request.path == WHOLE else b""
        if redirection:
            return redirection
        execution = self._begin(access, request, is_leader=True)
        if request.path == WHOLE:
            self._run_on_all(execution, request)
        else:
            execution.run(request)
            access.unnamed = set(execution.unnamed or ()).union(() if request.count else execution.locked())
        if execution.watching is not None:
            execution.watching.end()
        return wire_encode(request.result())

    def _run_on_all(self, execution: Execution, request: Request) -> None:
        """Runs a request with no bounds to keep to."""
        access, scripting = execution.access, self.scripting
        execution.is_bounded, access.space.scripting = False, scripting.engine
        access.may_await_index = True
        with lent(self.node.definitions(), access) as changes:
            execution.run(request)
        if access.lacks_index:
            access.rollback()
            request.set_result(b"", 0, NO_NANOS, Stop.INDEXING)
        elif access.lacks_key_order:  # the coordinator awaits the index
            access.rollback()
            request.set_result(b"", 0, NO_NANOS, Stop.DECLINED)
        else:
            note_changes(self.node, request, changes)

    def _run_part(self, access: Access, operation: RunPart) -> Voted:
        participant = self.node.shards.leader_on(access.space)
        if failed := _changed_among(participant, operation.watches):
            return Voted([], [], changed=failed)
        [request] = requests_in(self.scripting, operation.batch)
        _check_known(request)
        execution = self._begin(access, request)
        if operation.is_on_all_keys:
            execution.refusal = None
        elif execution.refusal is not None and request.is_write:
            return Voted([], [], is_refused=True)
        replies = execution.run_all(request, operation, is_decided=False)
        names = participant.awaited.names
        awaited = [name for name in request.names() if name in names] if names and access.effects else []
        return Voted(replies, request.nanos, awaited)

    def _run_on_definitions(self, access: Access, operation: RunOnDefinitions) -> Result:
        [request] = requests_in(self.scripting, operation.batch)
        _check_known(request)
        execution = self._begin(access, request)
        access.space.scripting, execution.refusal = self.scripting.engine, self.node.full_disk.refusal
        self.libraries.asking_node = operation.node
        try:
            execution.run(request)
        finally:
            self.libraries.asking_node = self.node.settings.id
        return request.result()

    def _fetch(self, access: Access, operation: Fetch) -> Surveyed:
        shards, keys = self.node.shards, operation.keys
        if not operation.no_touch:
            access.note_uses(keys)
        refusal = self.conditions.leader_refusal(access.space) if operation.to_write else None
        participant = shards.leader_on(access.space)
        names, shown_us = participant.awaited.names, participant.clock.shown_before_us()
        awaited = [name for name in keys if name in names] if names else []
        if operation.refuses_large and has_large(participant, keys, operation.known_ts):
            return Surveyed([], _NOT_LENT)
        if operation.walks is None:
            values = self._with_use_counts(access, fetch(shards, access, keys, operation.known_ts, operation.readers))
            failed = _changed_among(participant, operation.watches)
            return Surveyed(values, refusal, awaited, shown_us=shown_us, changed=failed)
        delta = delta_of(shards, access, operation.known_ts) if operation.wants_delta else None
        found = survey(access, operation.walks, operation.ranges)
        found = changed(found, looked=[answer(self.handlers, access, each) for each in operation.looks])
        values = self._with_use_counts(access, fetch(shards, access, keys))
        return changed(found, values=values, refusal=refusal, awaited=awaited, delta=delta, shown_us=shown_us)

    def _with_use_counts(self, access: Access, rows: list[Fetched]) -> list[Fetched]:
        if not access.space.config.counts_uses:
            return rows
        databases = access.space.databases
        return [changed(row, use_count=databases[row.database].use_count(row.key, access.now_ms)) for row in rows]


def _changed_among(participant: Participant, watches: list[WatchedKey]) -> list[WatchedKey]:
    """Returns the watched keys that were written, or have expired, since their WATCH."""
    if len(watches) == 0 or participant.watches_hold(watches):
        return []
    return [each for each in watches if not participant.watches_hold([each])]


def _expire(access: Access, names: list[tuple[int, bytes]]) -> None:
    """Deletes those of the keys that are past their deadline, and some expired fields of the hashes among them."""
    fields_left = FIELDS_PER_STEP
    for number, key in names:
        access.select(number)
        if not access.database.is_expired(key, access.now_ms):
            # Perhaps it is in another database by now (SWAPDB), which is to hand it out once more.
            for database in access.space.used():
                database.put_back_due(key)
        value = access.find(key)
        if isinstance(value, Hash):
            fields_left -= access.expire_fields(key, value, fields_left)


def _elsewhere(access: Access, shard: int, first: int, last: int) -> bytes:
    """Where the keys are if the shard, unless it is 0, does not have all from `first` to `last`; else nothing."""
    table = access.space.slot_table
    return b"" if not shard or table is None or table.owns(shard, first, last) else moved(table.runs())


def _check_known(request: Request) -> None:
    """Raises: ClientError for a request that this node declines, and that can run nowhere else."""
    if request.commands and not request.routes:
        raise ClientError("ERR unknown command at a shard's leader; run the same version on all nodes")


def _failed(operation: object, error: Error) -> bytes:
    """The results of an operation, or with None of a request, that cannot be run or ran into a fault of ours."""
    if type(operation) is Administer:
        return encode(error, operation.protocol)
    if type(operation) is Log:
        return encode(error, 2)
    if type(operation) is RunPart:
        return wire_encode(Voted([encode(error, 2)], [], is_refused=True))
    if operation is None or type(operation) is RunOnDefinitions:
        return wire_encode(Result(encode(error, 2), 0, [], Stop.FAILED))
    return wire_encode(Looked([], 0, error.text.decode("latin-1"))) if type(operation) is Look else b""


def answer(handlers: Handlers, access: Access, asked: Asked) -> Looked:
    """Takes a transaction's look at one shard, which has the transaction's own keys meanwhile."""
    space, operation = access.space, asked.look
    view = Access(space, Random(asked.seed), operation.database, access.now_ms)
    db = view.database.id
    try:
        for row in asked.own:
            if row.encoded or view.database.stored(row.key) is not None:
                effect = PutValue(db, row.key, row.encoded) if row.encoded else Delete(db, row.key)
                view.undo.append(effect.apply(space))
                view.effects.append(effect)
        return look(handlers, view, operation, handlers.routes.by_name[operation.words[0].decode()])
    finally:
        view.rollback()


def look(handlers: Handlers, access: Access, operation: Look, route: Route | None = None) -> Looked:
    """Runs DBSIZE, KEYS, RANDOMKEY, SCAN, a selection of time series or a question to an index on one shard."""
    access.is_replica = access.may_await_index = True
    access.reply_room = operation.reply_bytes_max or REPLY_BYTES_CEILING
    access.select(operation.database)
    started = monotonic()
    catalog, access.space.catalog = access.space.catalog, handlers.scripting.node.definitions().catalog
    try:
        looked = _look(handlers, access, operation, route or handlers.routes.find(operation.words))
    except ClientError as error:
        error.__traceback__ = None  # a constant would keep the frames of every call
        looked = Looked([], 0, to_wire_text(as_sent(error, operation.words).text))
    except Unreadable as damage:
        looked = Looked([], 0, to_wire_text(f"{damage.code} {damage}"))
    except Fatal:
        raise
    except Exception:  # noqa: BLE001 - a read has changed nothing, so its failure must not end the node
        console.log("error", f"a command failed:\n{traceback.format_exc()}")
        looked = Looked([], 0, INTERNAL_ERROR.text.decode())
    finally:
        access.space.catalog = catalog
    return changed(looked, micros=int((monotonic() - started) * 1e6))


def _look(handlers: Handlers, access: Access, operation: Look, route: Route) -> Looked:
    words = operation.words
    if operation.definition is not None:
        return Looked([], 0, found=wire_encode(QUESTIONS[route.name].find(access, operation.definition, words[2:])))
    if route.name in SELECTIONS:
        access.unnamed = set()
        series = find(access, parse(route.name, words[1:]))
        is_partial = any(access.find(key) is None for _, key in access.unnamed)
        return Looked([], len(series), series=series, is_partial=is_partial)
    reply: Any = handlers.run(access, route, words, ADMITTED)
    if isinstance(reply, list):
        if route.name == "SCAN":
            return Looked(reply[1], int(reply[0]))
        return Looked(reply, len(reply))
    if isinstance(reply, int):
        return Looked([], reply)
    if reply is None or isinstance(reply, bytes):
        return Looked([] if reply is None else [reply], access.database.size)
    return Looked([], 0, reply.text.decode("latin-1"))
