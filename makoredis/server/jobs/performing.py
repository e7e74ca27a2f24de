"""How a shard's leader does its part of a transaction (`makoredis.server.jobs.operations`).

An operation sees the keyspace of its shard alone, so whoever sends it has made sure that its keys are there.
"""

import traceback
from collections import Counter
from collections.abc import Iterable
from time import perf_counter
from typing import Any

from makoredis.base import console
from makoredis.base.errors import ClientError, Fatal
from makoredis.base.record import changed, wire_encode
from makoredis.cluster.net.batch_messages import Result, Stop
from makoredis.cluster.node import Node
from makoredis.cluster.shards import Shards
from makoredis.commands.search.questions import QUESTIONS
from makoredis.commands.time_series.selections import SELECTIONS, find, parse
from makoredis.data.access import Access
from makoredis.data.encoding import encode_moved
from makoredis.data.keyspace import Keyspace
from makoredis.data.slot_table import POSITION_MAX
from makoredis.data.values import MODULE_TYPES, Hash, List, Set, SortedSet, Stream, Value
from makoredis.server.batching import request as limits
from makoredis.server.batching.execute import UNLIMITED, Execution
from makoredis.server.batching.leader import requests_in
from makoredis.server.batching.request import Request
from makoredis.server.crossshard.delta_fetch import difference
from makoredis.server.jobs.definitions import apply_changes, lent
from makoredis.server.jobs.operations import (
    Administer,
    Delta,
    Expire,
    Fetch,
    Fetched,
    Log,
    Look,
    Looked,
    Names,
    Ran,
    Run,
    RunOnAll,
    RunOnDefinitions,
    RunPart,
    RunRequest,
    Surveyed,
    decode_operation,
)
from makoredis.server.jobs.ranges import read_ranges
from makoredis.server.lookup.keys import Wanted
from makoredis.server.notify.pubsub import PubSub
from makoredis.server.request import constants
from makoredis.server.request.constants import INTERNAL_ERROR
from makoredis.server.request.handlers import Handlers
from makoredis.server.scripts.libraries import SameLibraries
from makoredis.server.scripts.scripting import ServerStops
from makoredis.server.sessions.clients import ClientTable
from makoredis.server.sessions.session import Session
from makoredis.server.state.conditions import Conditions
from makoredis.txn.shard.slot_migration import moved
from resp.encode import encode
from resp.replies import Error

NAMED_VALUES: tuple[Value, ...] = (
    *(b"", List(), Hash(), Set(), SortedSet(), Stream()),
    *(kind() for kind in MODULE_TYPES.values()),
)
"""A value of each type, in the place of those that were not fetched."""
_KINDS = {type(value): kind for kind, value in enumerate(NAMED_VALUES)} | {bytearray: 0}


class Performer:
    """Runs the operations of the shards that this node leads."""

    def __init__(
        self, node: Node, clients: ClientTable, conditions: Conditions, handlers: Handlers, pubsub: PubSub
    ) -> None:
        self.node = node
        self.clients = clients
        self.conditions = conditions
        self.handlers = handlers
        self.pubsub = pubsub
        self.routes = handlers.routes
        self.scripting = handlers.scripting
        self.libraries = SameLibraries(node, handlers.routes)

    def run_part(self, access: Access, operation: bytes) -> bytes:
        """Does a shard's part of a transaction."""
        access.count_receivers = self.pubsub.count_receivers
        try:
            results = self._perform(access, operation)
            self.conditions.oversize.check(access, results)
            return results
        except Fatal:
            raise
        except ServerStops:
            access.rollback()
            return failed(operation)
        except ClientError as error:  # too large; or a command that only a newer version knows
            access.rollback()
            return failed(operation, self.handlers.stats.error_reply(error))
        except Exception:  # noqa: BLE001 - a request ends here: what it ran into must not end the node
            console.log("error", f"a command failed:\n{traceback.format_exc()}")
            access.rollback()
            return failed(operation)

    def _perform(self, access: Access, encoded: bytes) -> bytes:
        """Does what an operation says, on the keyspace of its shard."""
        operation = decode_operation(encoded)
        access.notes_misses = False
        if type(operation) is RunRequest:
            return wire_encode(self._run_request(access, operation))
        if type(operation) is RunPart:
            return wire_encode(self._run_part(access, operation))
        if type(operation) is RunOnAll:
            redirection = _elsewhere(access, operation.shard, 0, POSITION_MAX)
            return redirection or wire_encode(self._run_on_all(access, operation))
        if type(operation) is RunOnDefinitions:
            return wire_encode(self._run_on_definitions(access, operation))
        if type(operation) is Administer:
            return self._administer(access, operation)
        if type(operation) is Log:
            apply_changes(access, operation.changes)
            access.notices += operation.notices
        if type(operation) is Fetch:
            return wire_encode(self._fetch(access, operation))
        if type(operation) is Look:
            redirection = _elsewhere(access, operation.owner, operation.first, operation.last)
            return redirection or wire_encode(look(self.handlers, access, operation))
        if type(operation) is Expire:
            for number, key in operation.keys:
                access.select(number)
                if not access.database.is_expired(key, access.now_ms):
                    # Perhaps it is in another database by now (SWAPDB), which is to hand it out once more.
                    for database in access.space.databases:
                        database.put_back_due(key)
                access.peek(key)
        return b""

    def _administer(self, access: Access, operation: Administer) -> bytes:
        route, members = self.routes.find(operation.words), self.node.metadata.core
        last_index = members.status().last_index
        reply = self.handlers.call_own(self.scripting.nobody, route, operation.words)
        if members.status().configuration_index > last_index:
            access.force_record()  # so the reply waits until the new configuration is committed
        return encode(reply, operation.protocol)

    def _begin(self, access: Access, operation: Run, *, is_leader: bool = False) -> tuple[Request, Execution]:
        """An operation's request, and what runs it. For `is_leader` see the participant of an `Execution`."""
        [request] = requests_in(self.node, self.routes, operation.batch)
        access.is_replica = not request.is_write
        participant = self.node.shards.leader_on(access.space) if is_leader else None
        execution = Execution(self.handlers, access, participant, is_write=request.is_write, is_shared=False)
        execution.refusal = self.conditions.leader_refusal(access.space)
        # A transaction that is too large fails its first step, so it has no other while sizes are measured.
        execution.limit(-1 if self.conditions.oversize.is_measured() else constants.PIPELINE_SECONDS_MAX)
        return request, execution

    def _run_request(self, access: Access, operation: RunRequest) -> Result:
        request, execution = self._begin(access, operation, is_leader=True)
        result = execution.run(request)
        access.unnamed = set(execution.names).difference(request.names)
        return result

    def _run_part(self, access: Access, operation: RunPart) -> Ran:
        request, execution = self._begin(access, operation)
        _check_known(request)
        execution.limit(UNLIMITED, limits.REPLY_BYTES_MAX if operation.may_cut else UNLIMITED)
        if operation.is_on_all_keys:
            execution.refusal = None
        result = execution.run(request)
        awaited = self.node.shards.leader_on(access.space).awaited.names
        counts = Counter(request.names if awaited and access.effects else [])
        return Ran(result, [name for name, count in counts.items() if count > 1 and name in awaited])

    def _run_on_definitions(self, access: Access, operation: RunOnDefinitions) -> Ran:
        request, execution = self._begin(access, operation)
        _check_known(request)
        access.space.scripting, execution.refusal = self.scripting.engine, self.node.full_disk.refusal
        self.scripting.session, self.libraries.asking_node = self.scripting.nobody, operation.node
        try:
            return Ran(execution.run(request))
        finally:
            self.libraries.asking_node = self.node.settings.id

    def _run_on_all(self, access: Access, operation: RunOnAll) -> Ran:
        """Runs a request in place, with no bounds to keep to."""
        caller: Session | None = self.scripting.nobody
        if operation.caller is not None:
            incarnation, session = operation.caller
            caller = self.clients.by_id.get(session) if incarnation == self.node.incarnation else None
        if caller is not None:
            request, execution = self._begin(access, operation, is_leader=True)
            execution.is_bounded = False
            self.scripting.session, access.space.scripting = caller, self.scripting.engine
            with lent(self.node.definitions(), access) as changes:
                result = execution.run(request)
            if not access.lacks_key_order:  # else the coordinator waits for the index (`ranges`)
                return Ran(result, definitions=changes)
            access.rollback()
        return Ran(Result(b"", 0, [], Stop.DECLINED))

    def _fetch(self, access: Access, operation: Fetch) -> Surveyed:
        shards, keys = self.node.shards, operation.keys
        if not operation.no_touch:
            access.note_uses(keys)
        refusal = self.conditions.leader_refusal(access.space) if operation.to_write else None
        names = shards.leader_on(access.space).awaited.names
        awaited = [name for name in keys if name in names] if names else []
        if operation.walks is None:
            return Surveyed(fetch(shards, access, keys, operation.known_ts), refusal, awaited)
        delta = _delta(shards, access, operation.known_ts) if operation.wants_delta else None
        found = survey(access, operation.walks, operation.ranges)
        return changed(found, values=fetch(shards, access, keys), refusal=refusal, awaited=awaited, delta=delta)


def _elsewhere(access: Access, shard: int, first: int, last: int) -> bytes:
    """Where the keys are if the shard, unless it is 0, does not have all from `first` to `last`; else nothing."""
    table = access.space.slot_table
    return b"" if not shard or table is None or table.owns(shard, first, last) else moved(table.runs())


def _check_known(request: Request) -> None:
    """Raises: ClientError for a request that this node declines, and that can run nowhere else."""
    if not request.routes:
        raise ClientError("ERR unknown command at a shard's leader; run the same version on all nodes")


def failed(encoded: bytes, error: Error = INTERNAL_ERROR) -> bytes:
    """The results of an operation that cannot be run, or ran into a fault of ours; empty for those who only fetch."""
    operation = decode_operation(encoded)
    if type(operation) is Administer:
        return encode(error, operation.protocol)
    if isinstance(operation, RunRequest | RunPart | RunOnAll | RunOnDefinitions):
        result = Result(encode(error, 2), 0, [], Stop.FAILED)
        return wire_encode(result if type(operation) is RunRequest else Ran(result))
    return wire_encode(Looked([], 0, error.text.decode())) if type(operation) is Look else b""


def _micros_since(started: float) -> int:
    return int((perf_counter() - started) * 1e6)


def fetch(shards: Shards, access: Access, keys: list[tuple[int, bytes]], known_ts: int = 0) -> list[Fetched]:
    """The values of the keys that exist, past their deadline or not. For `known_ts` see `Fetch`."""
    participant = shards.leader_on(access.space) if known_ts else None
    found: list[Fetched] = []
    for number, key in keys:
        database = access.space.databases[number]
        value = database.get(key)
        if value is None:
            continue
        since = None if participant is None else difference(participant, number, key, value, known_ts)
        if since is None:
            found.append(Fetched(number, key, encode_moved(value), database.expires.get(key, 0)))
        else:
            found.append(Fetched(number, key, b"", 0, since))
    return found


def _delta(shards: Shards, access: Access, known_ts: int) -> Delta:
    """What a replica at a timestamp lacks of this leader's shard."""
    space = access.space
    participant = shards.leader_on(space)
    written = participant.written.written_after(known_ts) if known_ts else None
    if written is None:
        space.begins_long(sum([database.size for database in space.databases]))
        keys = [database.keys() for database in space.databases]
        names = [(number, key) for number, each in enumerate(keys) for key in each]
        return Delta(participant.epoch, 0, [], fetch(shards, access, names))
    space.begins_long(len(written))
    numbers = space.numbers()
    names = [(numbers[id], key) for id, key in written]
    return Delta(participant.epoch, known_ts, names, fetch(shards, access, names))


def survey(access: Access, walks: Iterable[int], ranges: list[Wanted]) -> Surveyed:
    """How many keys a shard has by database, their names in some, and its rows of ranges. No values."""
    space = access.space
    sizes, names = [each.size for each in space.databases], [_names(space, number) for number in walks]
    table = b"" if space.slot_table is None else space.slot_table.encode()
    return Surveyed([], None, [], sizes, names, table, None, read_ranges(access, ranges))


def _names(space: Keyspace, number: int) -> Names:
    database = space.databases[number]
    space.begins_long(database.size)
    keys: list[bytes] = []
    kinds = bytearray()
    for slot in database.slots:
        for key, value in slot.items():
            keys.append(key)
            kinds.append(_KINDS[type(value)])
    return Names(number, keys, bytes(kinds), list(database.expires.items()))


def look(handlers: Handlers, access: Access, operation: Look) -> Looked:
    """Runs DBSIZE, KEYS, RANDOMKEY, SCAN, a selection of time series or a question to an index on one shard."""
    access.is_replica = True
    access.select(operation.database)
    started = perf_counter()
    try:
        looked = _look(handlers, access, operation)
    except ClientError as error:
        looked = Looked([], 0, error.text)
    return changed(looked, micros=_micros_since(started))


def _look(handlers: Handlers, access: Access, operation: Look) -> Looked:
    words = operation.words
    route = handlers.routes.find(words)
    if operation.definition is not None:
        return Looked([], 0, found=wire_encode(QUESTIONS[route.name].find(access, operation.definition, words[2:])))
    if route.name in SELECTIONS:
        access.unnamed = set()
        series = find(access, parse(route.name, words[1:]))
        is_partial = any(access.peek(key) is None for _, key in access.unnamed)
        return Looked([], len(series), series=series, is_partial=is_partial)
    reply: Any = handlers.invoke(access, route, words)
    if isinstance(reply, list):
        if route.name == "SCAN":
            return Looked(reply[1], int(reply[0]))
        return Looked(reply, len(reply))
    if isinstance(reply, int):
        return Looked([], reply)
    if reply is None or isinstance(reply, bytes):
        return Looked([] if reply is None else [reply], access.database.size)
    return Looked([], 0, reply.text.decode())
