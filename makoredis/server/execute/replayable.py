"""Which requests a new leader can execute again with the same result, and that execution (`makoredis.fastpath`).

A request's result must follow from its record and the final values of its keys: no randomness, no script, no key that
it does not name, nothing that depends on a node's parameters, and no deadline that may pass between the two executions.
"""

from typing import Final

from makoredis.data.values import Hash
from makoredis.fastpath.pool import Record
from makoredis.server.execute.handlers import Handlers
from makoredis.server.execute.limits import UNLIMITED
from makoredis.server.execute.loop import Execution
from makoredis.server.lookup.keys import Name
from makoredis.server.sessions.caller import ADMITTED
from makoredis.server.sessions.request import Request
from makoredis.txn.dedup.records import RequestRecord
from makoredis.txn.shard.participant import Participant

REQUEST_BYTES_MAX: Final = 16 * 1024
"""Of an eligible request's arguments, and of its replies: every voter gets the first, and both travel twice."""

_FAMILIES = (
    "SET SETNX SETEX PSETEX GETSET GETDEL MSET MSETNX INCR INCRBY DECR DECRBY GET MGET STRLEN",
    "DEL UNLINK EXPIRE PEXPIRE EXPIREAT PEXPIREAT EXISTS",
    "HSET HMSET HSETNX HDEL HINCRBY HGET HMGET HEXISTS HLEN",
    "LPUSH RPUSH LPUSHX RPUSHX LPOP RPOP LMOVE LSET LREM LTRIM LINDEX LRANGE LLEN",
    "SADD SREM SISMEMBER SCARD ZADD ZINCRBY ZREM ZSCORE ZCARD",
    "MULTI EXEC",
)
COMMANDS: Final = frozenset(name for family in _FAMILIES for name in family.split())


def is_eligible(request: Request) -> bool:
    """Whether a request may be recorded, as far as the client's node can tell."""
    if not request.is_write or request.watches or request.path or request.caller.no_touch or request.part is not None:
        return False
    if request.switches is not None:
        return False
    return all(route.name in COMMANDS for route in request.routes) and request.size() <= REQUEST_BYTES_MAX


def is_whole(request: Request) -> bool:
    """Whether a leader may vote with a request's result. Where a request has stopped early may depend on the clock."""
    return request.count == len(request.commands) and len(request.replies) <= REQUEST_BYTES_MAX


def record_of(request: Request, incarnation: int, term: int, after_ts: int, now_ms: int, authority: int) -> Record:
    id, keys = (incarnation, request.id, request.sequence), [key for _, key in request.names()]
    # The record has the commands' own names, because a successor's `rename-command` may differ.
    commands = [[route.name.encode(), *argv[1:]] for route, argv in zip(request.routes, request.commands)]
    return Record(*id, term, after_ts, now_ms, request.database, request.protocol, commands, keys, authority)


def is_independent(participant: Participant, names: list[Name]) -> bool:
    """Whether a successor would find these keys as they are now, and nobody else is served with them."""
    pending, awaited = participant.pending, participant.awaited.names
    if pending.shows_on(names) or any(name in awaited or name in pending.readers for name in names):
        return False
    return _may_replay(participant, names)


def _may_replay(participant: Participant, names: list[Name]) -> bool:
    """Whether the keys are in this shard, unlocked, and without deadlines."""
    for number, key in names:
        database = participant.space.databases[number]
        value = database.stored(key)
        of_fields = value.deadlines if type(value) is Hash else None
        if database.deadline(key) != 0 or (of_fields is not None and of_fields.by_name):
            return False
    return participant.in_place.is_free(names, is_exclusive=True)


class RecoveredRequests:
    """Executes recovered requests at a new leader."""

    def __init__(self, handlers: Handlers) -> None:
        self.handlers = handlers

    def run(self, participant: Participant, records: list[Record]) -> int:
        """Returns how many were executed. The others are in the log, or cannot have been acknowledged.

        Each gets the lowest timestamp that it may have. That is at most the one that its client was told, so the
        client's snapshots and later writes stay behind it.
        """
        table, logged_ts, count = participant.requests, participant.logged_ts(), 0
        for record in records:
            if record.last_ts <= logged_ts or table.find(*record.id) is not None or table.is_past(*record.id):
                continue
            if record.authority < participant.floor.version:  # all that were acknowledged precede the floor in the log
                continue
            request = self._request_of(record)
            if _may_replay(participant, request.names()):
                self._execute(participant, record, request, max(logged_ts, record.after_ts) + 1)
                count += 1
        return count

    def _request_of(self, record: Record) -> Request:
        request = Request(record.session, record.database, record.protocol, ADMITTED)
        table = self.handlers.routes
        # Up to 0.7.0, a record has the names that its client has used.
        routes = [table.by_name.get(argv[0].decode("latin-1").upper()) or table.find(argv) for argv in record.commands]
        request.set_commands(routes, record.commands)
        return request

    def _execute(self, participant: Participant, record: Record, request: Request, ts: int) -> None:
        """One transaction each, so that a request becomes void only by what it has seen itself."""
        access = participant.new_access()
        access.now_ms = record.now_ms
        execution = Execution(self.handlers, access, participant, is_write=True, is_shared=True)
        execution.limit(UNLIMITED)  # it has run to its end before
        execution.run(request)
        answer = RequestRecord(*record.id, record.sequence - 1, request.logged())
        participant.execute(access, participant.pending.seen_on(request.names()), answer, ts=ts)
