"""How a shard's leader does its part of a transaction (`makoredis.server.shards.operations`).

An operation sees the keyspace of its shard alone, so whoever sends it has made sure that its keys are there.
"""

from collections import Counter
from collections.abc import Iterable
from math import inf
from time import perf_counter
from typing import TYPE_CHECKING, Any

from makoredis.base.errors import ClientError
from makoredis.base.record import changed, wire_encode
from makoredis.cluster.batch_messages import Blocked, Result, Stop
from makoredis.commands.registry import WouldBlock
from makoredis.commands.search.questions import QUESTIONS
from makoredis.commands.time_series.selections import SELECTIONS, find, parse
from makoredis.data.access import Access
from makoredis.data.encoding import encode_moved
from makoredis.data.keyspace import Keyspace
from makoredis.data.slot_table import POSITION_MAX
from makoredis.data.values import MODULE_TYPES, Hash, List, Set, SortedSet, Stream, Value
from makoredis.server.batching.execute import blocked_of
from makoredis.server.request import INTERNAL_ERROR
from makoredis.server.shards import pipelines
from makoredis.server.shards.borrowing import difference
from makoredis.server.shards.definitions import apply_changes, lent
from makoredis.server.shards.keys import MESSAGE_KEY, Name, names_of
from makoredis.server.shards.operations import (
    REFUSAL,
    Administer,
    Announce,
    Answered,
    Ask,
    Define,
    Delta,
    Expire,
    Fetch,
    Fetched,
    Look,
    Looked,
    Names,
    Ran,
    Run,
    RunOnAll,
    RunOnDefinitions,
    RunRequest,
    Survey,
    Surveyed,
    decode_operation,
)
from makoredis.server.shards.ranges import read_ranges
from makoredis.server.shards.scripts import Bounds
from makoredis.txn.handover import moved
from resp.encode import encode
from resp.replies import Error

if TYPE_CHECKING:
    from makoredis.server.server import Server

CUT_BYTES = 1024 * 1024
"""Of answers between nodes; what reads more at once is asked again for the rest. More would hold up heartbeats."""

NAMED_VALUES: tuple[Value, ...] = (
    *(b"", List(), Hash(), Set(), SortedSet(), Stream()),
    *(kind() for kind in MODULE_TYPES.values()),
)
"""A value of each type, in the place of those that were not fetched."""
_KINDS = {type(value): kind for kind, value in enumerate(NAMED_VALUES)} | {bytearray: 0}


def perform(server: "Server", access: Access, encoded: bytes) -> bytes:
    """Does what an operation says, on the keyspace of its shard."""
    operation = decode_operation(encoded)
    access.notes_misses = False
    if type(operation) is Run:
        ran = _run_scripts if operation.has_scripts else _run_locked
        return wire_encode(ran(server, access, operation))
    if type(operation) is RunRequest:
        return server.router.leader.run_alone(access, operation)
    if type(operation) is RunOnAll:
        return _run_on_all(server, access, operation)
    if isinstance(operation, RunOnDefinitions | Define | Administer):
        return _perform_on_metadata(server, access, operation)
    if type(operation) is Announce:
        access.notices += operation.notices
    if type(operation) is Fetch:
        if not operation.no_touch:
            access.note_uses(operation.keys)
        return wire_encode([*fetch(server, access, operation.keys, operation.known_ts), *_refusals(server, operation)])
    if type(operation) is Survey:
        found = survey(access.space, operation.walks)
        found.values.extend([*fetch(server, access, operation.keys), *_refusals(server, operation)])
        delta = None if operation.known_ts is None else _delta(server, access, operation.known_ts)
        return wire_encode(changed(found, delta=delta, ranges=read_ranges(access, operation.ranges)))
    if type(operation) is Look:
        table = access.space.slot_table
        if operation.owner and table is not None and not table.owns(operation.owner, operation.first, operation.last):
            return moved(table.runs())
        started = perf_counter()
        looked = look(server, access, operation)
        took = _micros_since(started)
        return wire_encode(
            Looked(looked.keys, looked.number, looked.error, took, looked.series, is_partial=looked.is_partial)
        )
    if type(operation) is Ask:
        return wire_encode(ask(access, operation))
    if type(operation) is Expire:
        for number, key in operation.keys:
            access.select(number)
            if not access.database.is_expired(key, access.now_ms):
                # Perhaps it is in another database by now (SWAPDB), which is to hand it out once more.
                for database in access.space.databases:
                    database.put_back_due(key)
            access.peek(key)
    return b""


def _perform_on_metadata(server: "Server", access: Access, operation: RunOnDefinitions | Define | Administer) -> bytes:
    if isinstance(operation, Define):
        apply_changes(access, operation.changes)
        return b""
    if isinstance(operation, Administer):
        route, members = server.routes.find(operation.words), server.node.metadata.core
        last_index = members.status().last_index
        reply = server.dispatcher.call_own(server.scripting.nobody, route, operation.words)
        if members.status().configuration_index > last_index:
            access.force_record()  # so the reply waits until the new configuration is committed
        return encode(reply, operation.protocol)
    access.space.scripting = server.scripting.engine
    server.dispatcher.session, server.router.libraries.asking_node = server.scripting.nobody, operation.node
    try:
        return wire_encode(run(server, access, operation.run, server.node.full_disk.refusal))
    finally:
        server.router.libraries.asking_node = server.node.settings.id


def _run_on_all(server: "Server", access: Access, operation: RunOnAll) -> bytes:
    """Runs commands in place, with nothing to keep to."""
    table, caller = access.space.slot_table, server.scripting.nobody
    if table is not None and not table.owns(operation.shard, 0, POSITION_MAX):
        return moved(table.runs())
    if operation.caller is not None:
        incarnation, session = operation.caller
        if incarnation != server.node.incarnation or session not in server.by_id:
            return wire_encode(Ran([], missing=[(0, MESSAGE_KEY)]))
        caller = server.by_id[session]
    server.dispatcher.session, access.space.scripting = caller, server.scripting.engine
    with lent(server.node.definitions(), access) as changes:
        ran = run(server, access, operation.run, server.leader_refusal())
    if access.lacks_key_order:  # the coordinator waits for the index (`ranges`)
        access.rollback()
        return wire_encode(Ran([], missing=[(0, MESSAGE_KEY)]))
    if caller.tracking is not None:
        caller.tracking.script_reads = access.script_reads
    return wire_encode(changed(ran, definitions=changes) if changes else ran)


def _run_locked(server: "Server", access: Access, operation: Run) -> Ran:
    """Runs commands, unless they use keys that are not locked."""
    access.unnamed = set()
    refusal = None if operation.is_on_all_keys else server.leader_refusal()
    ran = run(server, access, operation, refusal)
    if access.unnamed:
        for number, words in operation.commands:
            access.unnamed.difference_update((number, key) for key in server.routes.find(words).row.keys(words))
        missing = access.unnamed.difference(operation.others)
        if missing:
            access.rollback()
            return Ran([], missing=sorted(missing))
    if operation.is_pipeline and access.effects:
        return changed(ran, awaited=_awaited_twice(server, access, operation))
    return ran


def _awaited_twice(server: "Server", access: Access, operation: Run) -> list[Name]:
    """See `Ran.awaited`."""
    awaited = server.node.shards.leader_on(access.space).awaited.names
    commands = operation.commands if awaited else []
    counts = Counter((number, key) for number, words in commands for key in server.routes.find(words).row.keys(words))
    return [name for name, count in counts.items() if count > 1 and name in awaited]


def _run_scripts(server: "Server", access: Access, operation: Run) -> Ran:
    """Runs commands among which are scripts, unless these use what is not to be had here."""
    participant, names = server.node.shards.leader_on(access.space), set[Name]()
    for number, words in operation.commands:
        names.update(names_of(server.routes.find(words), words, number, len(access.space.databases)))
    locked = next(iter(names))
    if not participant.is_synchronous:  # else all that they use would have to be locked until it is durable
        bounds = Bounds(server, participant, access, names, is_shared=False)
        bounds.begin(has_scripts=True)
        try:
            seconds_max = pipelines.SECONDS_MAX if operation.may_cut else inf
            ran = run(server, access, operation, server.leader_refusal(), seconds_max)
        finally:
            counts = bounds.end()
        if counts:
            access.unnamed = names
            return ran
    access.rollback()
    return Ran([], missing=[locked])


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
    if type(operation) is Ask:
        return wire_encode(Answered(b"", error.text.decode()))
    return wire_encode(Looked([], 0, error.text.decode())) if type(operation) is Look else b""


def _refusals(server: "Server", operation: Fetch | Survey) -> list[Fetched]:
    """Beside the values, for whoever runs commands on them: why nothing of it may be written."""
    text = server.leader_refusal() if operation.to_write else None
    return [] if text is None else [Fetched(REFUSAL, text.encode(), b"", 0)]


def refusal_among(fetched: Iterable[list[Fetched]]) -> str | None:
    """Why nothing may be written, if a shard's leader says so."""
    return next((row.key.decode() for rows in fetched for row in rows if row.database == REFUSAL), None)


def run(server: "Server", access: Access, operation: Run, refusal: str | None, seconds_max: float = inf) -> Ran:
    """Runs commands. An error of one is its reply, and does not keep the others from running.

    Args:
        refusal: the error for what writes; whether there is disk for more only the leaders of the shards know.
        seconds_max: after this no further command is run.
    """
    access.is_replica = operation.is_read_only
    access.protocol = operation.protocol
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
        route = server.routes.find(words)
        reply: Any
        if refusal is not None and route.is_write:
            reply, is_refused = server.error_reply(ClientError(refusal)), True
        else:
            reply = server.dispatcher.invoke(access, route, words)
        if isinstance(reply, WouldBlock):
            blocked, reply = blocked_of(reply, operation.protocol), None
        replies.append(encode(reply, operation.protocol))
        size += len(replies[-1])
        micros.append(_micros_since(started))
    if is_refused and access.notices and not access.effects:
        access.notices = []
        return Ran(replies, [], blocked, micros, is_cut, has_dropped_messages=True)
    return Ran(replies, [], blocked, micros, is_cut)


def _micros_since(started: float) -> int:
    return int((perf_counter() - started) * 1e6)


def fetch(server: "Server", access: Access, keys: list[tuple[int, bytes]], known_ts: int = 0) -> list[Fetched]:
    """The values of the keys that exist, past their deadline or not. For `known_ts` see `Fetch`."""
    participant = server.node.shards.leader_on(access.space) if known_ts else None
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


def _delta(server: "Server", access: Access, known_ts: int) -> Delta:
    """What a replica at a timestamp lacks of this leader's shard."""
    space = access.space
    participant = server.node.shards.leader_on(space)
    written = participant.written.written_after(known_ts) if known_ts else None
    if written is None:
        space.begins_long(sum([database.size for database in space.databases]))
        keys = [database.keys() for database in space.databases]
        names = [(number, key) for number, each in enumerate(keys) for key in each]
        return Delta(participant.epoch, 0, [], fetch(server, access, names))
    space.begins_long(len(written))
    numbers = space.numbers()
    names = [(numbers[id], key) for id, key in written]
    return Delta(participant.epoch, known_ts, names, fetch(server, access, names))


def survey(space: Keyspace, walks: Iterable[int]) -> Surveyed:
    """How many keys a shard has by database, and their names in some. No values."""
    table = b"" if space.slot_table is None else space.slot_table.encode()
    return Surveyed([], [each.size for each in space.databases], [_names(space, number) for number in walks], table)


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


def look(server: "Server", access: Access, operation: Look) -> Looked:
    """Runs DBSIZE, KEYS, RANDOMKEY or SCAN on one shard."""
    access.is_replica = True
    access.select(operation.database)
    words = operation.words
    route = server.routes.find(words)
    if route.name in SELECTIONS:
        return _select(access, route.name, words[1:])
    reply: Any = server.dispatcher.invoke(access, route, words)
    if isinstance(reply, list):
        if route.name == "SCAN":
            return Looked(reply[1], int(reply[0]))
        return Looked(reply, len(reply))
    if isinstance(reply, int):
        return Looked([], reply)
    if reply is None or isinstance(reply, bytes):
        return Looked([] if reply is None else [reply], access.database.size)
    return Looked([], 0, reply.text.decode())


def ask(access: Access, operation: Ask) -> Answered:
    """What one shard's index answers."""
    access.is_replica = True
    access.select(0)
    started = perf_counter()
    try:
        found = QUESTIONS[operation.name].find(access, operation.definition, operation.words)
    except ClientError as error:
        return Answered(b"", error.text, _micros_since(started))
    return Answered(wire_encode(found), "", _micros_since(started))


def _select(access: Access, name: str, words: list[bytes]) -> Looked:
    """The time series of one shard that a command selects."""
    access.unnamed = set()
    try:
        found = find(access, parse(name, words))
    except ClientError as error:
        return Looked([], 0, error.text)
    is_partial = any(access.peek(key) is None for _, key in access.unnamed)
    return Looked([], len(found), series=found, is_partial=is_partial)
