"""How a shard's leader does its part of a transaction (`makoredis.server.jobs.operations`).

An operation sees the keyspace of its shard alone, so whoever sends it has made sure that its keys are there.
"""

import traceback
from collections import Counter
from collections.abc import Iterable
from math import inf
from time import perf_counter
from typing import Any

from makoredis.base import console
from makoredis.base.errors import ClientError, Fatal
from makoredis.base.record import changed, wire_encode
from makoredis.cluster.net.batch_messages import Blocked, Result, Stop
from makoredis.cluster.node import Node
from makoredis.cluster.shards import Shards
from makoredis.commands.registry import WouldBlock
from makoredis.commands.search.questions import QUESTIONS
from makoredis.commands.time_series.selections import SELECTIONS, find, parse
from makoredis.data.access import Access
from makoredis.data.encoding import encode_moved
from makoredis.data.keyspace import Keyspace
from makoredis.data.slot_table import POSITION_MAX
from makoredis.data.values import MODULE_TYPES, Hash, List, Set, SortedSet, Stream, Value
from makoredis.server.batching.execute import blocked_of
from makoredis.server.batching.leader import Leader
from makoredis.server.conditions import Conditions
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
    RunRequest,
    Surveyed,
    decode_operation,
)
from makoredis.server.jobs.ranges import Wanted, read_ranges
from makoredis.server.net.clients import ClientTable
from makoredis.server.net.session import Session
from makoredis.server.notify.pubsub import PubSub
from makoredis.server.request import constants
from makoredis.server.request.constants import INTERNAL_ERROR
from makoredis.server.request.handlers import Handlers
from makoredis.server.request.keys import MESSAGE_KEY, Name, names_of
from makoredis.server.scripts.bounds import Bounds, library_digests
from makoredis.server.scripts.libraries import SameLibraries
from makoredis.server.scripts.scripting import ServerStops
from makoredis.txn.shard.slot_migration import moved
from resp.encode import encode
from resp.replies import Error

CUT_BYTES = 1024 * 1024
"""Of answers between nodes; what reads more at once is asked again for the rest. More would hold up heartbeats."""

NAMED_VALUES: tuple[Value, ...] = (
    *(b"", List(), Hash(), Set(), SortedSet(), Stream()),
    *(kind() for kind in MODULE_TYPES.values()),
)
"""A value of each type, in the place of those that were not fetched."""
_KINDS = {type(value): kind for kind, value in enumerate(NAMED_VALUES)} | {bytearray: 0}


class Performer:
    """Runs the operations of the shards that this node leads."""

    def __init__(
        self,
        node: Node,
        clients: ClientTable,
        conditions: Conditions,
        handlers: Handlers,
        pubsub: PubSub,
        leader: Leader,
    ) -> None:
        self.node = node
        self.clients = clients
        self.conditions = conditions
        self.handlers = handlers
        self.pubsub = pubsub
        self.leader = leader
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
        except ClientError as error:  # too large; or a command that a newer version knows, and this does not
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
        if type(operation) is Run:
            ran = self._run_scripts if operation.has_scripts else self._run_locked
            return wire_encode(ran(access, operation))
        if type(operation) is RunRequest:
            return self.leader.run_alone(access, operation)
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

    def _run_on_definitions(self, access: Access, operation: RunOnDefinitions) -> Ran:
        access.space.scripting = self.scripting.engine
        self.scripting.session, self.libraries.asking_node = self.scripting.nobody, operation.node
        try:
            return run(self.handlers, access, operation.run, self.node.full_disk.refusal)
        finally:
            self.libraries.asking_node = self.node.settings.id

    def _run_on_all(self, access: Access, operation: RunOnAll) -> Ran:
        """Runs commands in place, with nothing to keep to."""
        caller: Session | None = self.scripting.nobody
        if operation.caller is not None:
            incarnation, session = operation.caller
            caller = self.clients.by_id.get(session) if incarnation == self.node.incarnation else None
        if caller is not None and (operation.libraries is None or operation.libraries == library_digests(self.node)):
            self.scripting.session, access.space.scripting = caller, self.scripting.engine
            with lent(self.node.definitions(), access) as changes:
                ran = run(self.handlers, access, operation.run, self.conditions.leader_refusal(access.space))
            if not access.lacks_key_order:  # else the coordinator waits for the index (`ranges`)
                return changed(ran, definitions=changes) if changes else ran
            access.rollback()
        return Ran([], missing=[(0, MESSAGE_KEY)])

    def _names(self, access: Access, operation: Run) -> list[Name]:
        """The keys that commands name, each as often as they do."""
        find, count = self.routes.find_admitted, len(access.space.databases)
        return [name for number, words in operation.commands for name in names_of(find(words), words, number, count)]

    def _run_locked(self, access: Access, operation: Run) -> Ran:
        """Runs commands, unless they use keys that are not locked."""
        access.unnamed = set()
        refusal = None if operation.is_on_all_keys else self.conditions.leader_refusal(access.space)
        ran = run(self.handlers, access, operation, refusal)
        if access.unnamed:
            access.unnamed.difference_update(self._names(access, operation))
            missing = access.unnamed.difference(operation.others)
            if missing:
                access.rollback()
                return Ran([], missing=sorted(missing))
        if operation.is_pipeline and access.effects:
            return changed(ran, awaited=self._awaited_twice(access, operation))
        return ran

    def _awaited_twice(self, access: Access, operation: Run) -> list[Name]:
        """See `Ran.awaited`."""
        awaited = self.node.shards.leader_on(access.space).awaited.names
        counts = Counter(self._names(access, operation) if awaited else [])
        return [name for name, count in counts.items() if count > 1 and name in awaited]

    def _run_scripts(self, access: Access, operation: Run) -> Ran:
        """Runs commands among which are scripts, unless these use what is not to be had here."""
        participant, names = self.node.shards.leader_on(access.space), set(self._names(access, operation))
        locked = next(iter(names))
        if not participant.is_synchronous:  # else all that they use would have to be locked until it is durable
            bounds = Bounds(self.scripting, participant, access, names, is_shared=False)
            bounds.begin(has_scripts=True)
            try:
                seconds_max = constants.PIPELINE_SECONDS_MAX if operation.may_cut else inf
                ran = run(self.handlers, access, operation, self.conditions.leader_refusal(access.space), seconds_max)
            finally:
                counts = bounds.end()
            if counts:
                access.unnamed = names
                return ran
        access.rollback()
        return Ran([], missing=[locked])

    def _fetch(self, access: Access, operation: Fetch) -> Surveyed:
        shards, keys = self.node.shards, operation.keys
        if not operation.no_touch:
            access.note_uses(keys)
        refusal = self.conditions.leader_refusal(access.space) if operation.to_write else None
        if operation.walks is None:
            return Surveyed(fetch(shards, access, keys, operation.known_ts), refusal)
        delta = _delta(shards, access, operation.known_ts) if operation.wants_delta else None
        found = survey(access, operation.walks, operation.ranges)
        return changed(found, values=fetch(shards, access, keys), refusal=refusal, delta=delta)


def _elsewhere(access: Access, shard: int, first: int, last: int) -> bytes:
    """Where the keys are if the shard, unless it is 0, does not have all from `first` to `last`; else nothing."""
    table = access.space.slot_table
    return b"" if not shard or table is None or table.owns(shard, first, last) else moved(table.runs())


def failed(encoded: bytes, error: Error = INTERNAL_ERROR) -> bytes:
    """The results of an operation that cannot be run, or ran into a fault of ours; empty for those who only fetch."""
    operation = decode_operation(encoded)
    if type(operation) is RunRequest:
        return wire_encode(Result(b"", 0, [], Stop.DECLINED))
    if type(operation) is Administer:
        return encode(error, operation.protocol)
    if isinstance(operation, RunOnAll | RunOnDefinitions):
        operation = operation.run
    if type(operation) is Run:
        return wire_encode(Ran([encode(error, operation.protocol)] * len(operation.commands)))
    return wire_encode(Looked([], 0, error.text.decode())) if type(operation) is Look else b""


def run(handlers: Handlers, access: Access, operation: Run, refusal: str | None, seconds_max: float = inf) -> Ran:
    """Runs commands. An error of one is its reply, and does not keep the others from running.

    Args:
        refusal: the error for what writes; whether there is disk for more only the leaders of the shards know.
        seconds_max: after this no further command is run.
    """
    access.is_replica = operation.is_read_only
    access.may_block = operation.may_block
    access.leaves_no_trace = operation.no_touch
    replies: list[bytes] = []
    micros: list[int] = []
    blocked: Blocked | None = None
    size, is_cut, is_refused, began = 0, False, False, perf_counter()
    for number, words in operation.commands:
        started = perf_counter()
        is_enough = (operation.may_cut and size > CUT_BYTES) or (len(replies) > 0 and started - began > seconds_max)
        if is_enough and len(replies) not in operation.uncut:
            is_cut = True
            break
        access.select(number)
        protocol = access.protocol = operation.protocols.get(len(replies), operation.protocol)
        route = handlers.routes.find_admitted(words)
        reply: Any
        if refusal is not None and route.is_write:
            reply, is_refused = handlers.stats.error_reply(ClientError(refusal)), True
        else:
            handlers.scripting.disk_refusal = refusal
            try:
                reply = handlers.invoke(access, route, words)
            finally:
                handlers.scripting.disk_refusal = None
        if isinstance(reply, WouldBlock):
            blocked, reply = blocked_of(reply, operation.protocol), None
        replies.append(encode(reply, protocol))
        size += len(replies[-1])
        micros.append(_micros_since(started))
    if is_refused and access.notices and not access.effects:
        access.notices = []
        return Ran(replies, [], blocked, micros, is_cut, has_dropped_messages=True)
    return Ran(replies, [], blocked, micros, is_cut)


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
    return Surveyed([], None, sizes, names, table, None, read_ranges(access, ranges))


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
    route = handlers.routes.find_admitted(words)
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
