"""MAKO MOVE and MAKO SLOTS: which shard has which slots, where there are several.

MOVE says what is to be, in one transaction over all shards; it is answered when that is final. The leaders of the
shards see to it from then on (`makoredis.cluster.directory.slot_migration`), whoever asked for it. Said again, it goes
on with what is left.
"""

from collections import Counter
from functools import partial
from typing import TYPE_CHECKING

from makoredis.base.errors import ClientError, printable
from makoredis.base.ids import SLOT_COUNT
from makoredis.commands.arguments import unsigned
from makoredis.data.slot_goals import Goal
from makoredis.data.slot_table import SlotTable
from makoredis.server.lookup.routes import NO_REPLY, session_command
from makoredis.server.sessions.session import Session
from makoredis.txn.coordinator.attempt import Finished
from makoredis.txn.shard.slot_migration import aim, decode_described, describe
from resp.encode import encode
from resp.replies import OK, Map, Reply

if TYPE_CHECKING:
    from makoredis.server.request.router import Router
    from makoredis.server.server import Server

_SYNTAX = ClientError("ERR syntax error, MAKO MOVE SLOTS <first-slot> <last-slot> TO <shard> or MAKO MOVE STOP")


@session_command("MAKO|MOVE", "Starts an online migration of slots to a shard, or stops all slot migrations.")
def mako_move(server: "Server", session: Session, *words: bytes) -> Reply:
    router = _router(server)
    what = words[0].upper()
    if what == b"STOP" and len(words) == 1:
        goal = Goal(0, SLOT_COUNT - 1, 0)
    elif what == b"SLOTS" and len(words) == 5 and words[3].upper() == b"TO":
        goal = Goal(_slot(words[1]), _slot(words[2]), _shard(router, words[4]))
        if goal.first > goal.last:
            raise ClientError("ERR the first slot is greater than the last slot")
    else:
        raise _SYNTAX
    _move(router, session, goal)
    return NO_REPLY


def _move(router: "Router", session: Session, goal: Goal) -> None:
    def finished(result: Finished) -> None:
        router.clients.reply(session, OK.encoded)

    again = partial(_move, router, session, goal)
    router.coordinate(session, aim(router.slots.shards, goal), finished, again, is_read_only=False)


@session_command("MAKO|SLOTS", "Returns the slots of each shard and the slot migrations in progress.")
def mako_slots(server: "Server", session: Session) -> Reply:
    _look(_router(server), session)
    return NO_REPLY


def _look(router: "Router", session: Session) -> None:
    def finished(result: Finished) -> None:
        names_keys = session.user is None or session.user.reads_every_key()
        router.clients.reply(session, encode(_answer(router, result, names_keys=names_keys), session.protocol))

    again = partial(_look, router, session)
    router.coordinate(session, describe(router.slots.shards), finished, again, is_read_only=True)


def _answer(router: "Router", result: Finished, *, names_keys: bool) -> Map:
    """All shards at one moment, as their leaders know it."""
    table, key_counts, moves, waits = router.slots.first_table, {}, [], []
    for shard, encoded in sorted(result.results.items()):
        described = decode_described(encoded)
        own = SlotTable.decode(described.table) if described.table else router.slots.first_table
        for first, last, _ in list(own.runs_of(shard)):
            table = table.assign(first, last, shard)
        key_counts[shard] = described.keys
        for goal, (slots, keys) in zip(own.goals, described.left):
            facts = [(b"from", shard), (b"to", goal.shard), (b"first", goal.first), (b"last", goal.last)]
            moves.append(Map([*facts, (b"slots_left", slots), (b"keys_left", keys)]))
        for db, key, reason, size in described.notes:
            shown = key if names_keys else b"(hidden)"
            place: list[tuple[Reply, Reply]] = [(b"shard", shard), (b"db", db), (b"key", shown)]
            waits.append(Map([*place, (b"reason", reason.encode()), (b"bytes_left", size)]))
    runs, owned = [list(run) for run in table.slot_runs()], Counter[int]()
    for first, last, owner in runs:
        owned[owner] += last - first + 1
    shards = [Map([(b"id", shard), (b"slots", owned[shard]), (b"keys", keys)]) for shard, keys in key_counts.items()]
    leaving = router.slots.set.leaving or None
    return Map([(b"runs", runs), (b"shards", shards), (b"moves", moves), (b"removing", leaving), (b"waits_for", waits)])


def _router(server: "Server") -> "Router":
    router = server.router
    configured, known = server.node.settings.shards, router.slots.set.last
    if configured > known:
        raise ClientError(
            f"TRYAGAIN this node's configuration file has {configured} shards, but the cluster has {known}; "
            "restart all nodes with that file"
        )
    return router


def _slot(raw: bytes) -> int:
    if not 0 <= unsigned(raw) < SLOT_COUNT:
        raise ClientError(f"ERR '{printable(raw[:64])}' is not a slot: 0 to {SLOT_COUNT - 1}")
    return int(raw)


def _shard(router: "Router", raw: bytes) -> int:
    known = router.slots.set
    if unsigned(raw) not in known.shards:
        shards = f"1 to {known.last}" if len(known.shards) == known.last else ", ".join(map(str, known.shards))
        raise ClientError(f"ERR '{printable(raw[:64])}' is not a shard: {shards}")
    if int(raw) == known.draining:
        raise ClientError(f"ERR shard {known.draining} is being removed")
    return int(raw)
