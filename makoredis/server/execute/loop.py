"""The one loop that executes commands: on a leader's keys, on fetched copies of keys, or on a follower's replicas.

It runs a request step by step; a *step* is one command or one MULTI block. Invariants:

* A step that cannot finish is rolled back alone, and its request stops there. Other requests are not affected.
* A step that raises is rolled back alone, and is answered with an error.
* Clients that wait for a key are served right behind the step that changes it, in the same transaction.
* Nothing is sent or added to INFO's statistics here, because the transaction may still be rolled back. The client's
  node does both when the result is final. Only a slow command is also recorded where it has run.
"""

import traceback
from typing import Any, Final

from makoredis.base import console
from makoredis.base.errors import ClientError, Fatal, NotInExcerpt, ReplyTooLong, Unreadable
from makoredis.base.uptime import monotonic
from makoredis.cluster.group.full_disk import refusal_for
from makoredis.cluster.net.batch_messages import Blocked, Stop
from makoredis.commands.guards import GUARDS, ONCE, Guards
from makoredis.commands.long_ranges import LongRange
from makoredis.commands.registry import WouldBlock
from makoredis.data.access import REPLY_BYTES_CEILING, Access
from makoredis.data.events import POSITION_SHIFT
from makoredis.server.acl import unnamed
from makoredis.server.execute import limits
from makoredis.server.execute.bounds import BY_SHA1, Bounds
from makoredis.server.execute.handlers import INTERNAL_ERROR, Handlers, as_sent
from makoredis.server.execute.limits import LOGGED_BYTES_MAX, SHORT_REPLY_BYTES
from makoredis.server.execute.operations import RunPart
from makoredis.server.execute.waiters import Try, Waiter, Waiters
from makoredis.server.execute.watching import Watching
from makoredis.server.lookup.keys import Name
from makoredis.server.lookup.reach import (
    BETWEEN,
    BLOCKING,
    GUARD,
    MULTI,
    OPEN,
    OTHER,
    PLAIN,
    SCRIPT,
    SELECT,
    TIED,
    UNWATCH,
    WATCH,
)
from makoredis.server.lookup.routes import Route
from makoredis.server.scripts.scripting import ServerStops
from makoredis.server.sessions.caller import Caller, NeedsConnection
from makoredis.server.sessions.request import NO_STOP, SIGNED, Request
from makoredis.server.stats import lookups
from makoredis.server.stats.counters import reply_of
from makoredis.txn.shard.awaited import AwaitedKeys
from makoredis.txn.shard.participant import Participant
from makoredis.txn.shard.pending import NO_SHARDS
from resp.encode import encode, estimated_size
from resp.replies import NULL_ARRAY, OK, QUEUED, Error, Simple

_OK: Final = OK.encoded
_QUEUED: Final = QUEUED.encoded
_NOBODY: Final = AwaitedKeys()
_NEEDS_MORE: Final = SCRIPT | SELECT | BETWEEN | WATCH | UNWATCH | GUARD | OPEN | OTHER
"""Commands of these kinds, such as scripts, SELECT and WATCH, need more than a call of their handler, and so go through
the slower `_call_rare`."""


def _nanoseconds() -> int:
    """Returns the monotonic time. Compiled, this allocates no long integer."""
    return int(monotonic() * 1e9)


class Undeclared(Exception):
    """A request on fetched copies has touched a key that was not fetched, so its run is discarded."""


class Execution:
    """Executes the requests of one transaction. At a leader, the caller has checked that their keys are in the shard
    and unlocked."""

    def __init__(
        self, handlers: Handlers, access: Access, participant: Participant | None, *, is_write: bool, is_shared: bool
    ) -> None:
        """Prepares to run the requests of one transaction.

        Args:
            handlers: the implementations of the commands.
            access: the transaction's view of the keys, which collects its effects.
            participant: the shard's leader. Without one, the caller has to check WATCH and to serve blocked clients.
            is_shared: whether several clients' requests may share the transaction, so that a script must not run for
                long.
        """
        self.handlers = handlers
        self.access = access
        self.participant = participant
        self.is_write = is_write
        self.is_shared = is_shared
        self.is_bounded = participant is not None
        """Whether the commands run at a shard's leader. A command or MULTI block is then rolled back, to run another
        way, if it touches an undeclared key that is locked or in another shard."""
        self.follows_others = False
        """Whether earlier requests of the same group commit have changed the fetched values on which this request
        runs."""
        self.refusal: str | None = None
        """The error that write commands get, for example because the leader's disk is full; None if writes are allowed.
        A batch never has one, because requests run one by one while writes are refused."""
        self.awaited = _NOBODY if participant is None else participant.awaited
        self.waiters: Waiters | None = None
        """The blocked clients that this transaction may serve; None if it cannot answer other clients."""
        self.awaited_shards: frozenset[int] | None = NO_SHARDS
        """The other shards for which all replies of this transaction wait anyway. A script must not add to them through
        an undeclared key, because that would delay the other clients (`Bounds`). None if there is a single client."""
        self.unnamed: list[Name] | None = None
        """The keys that the transaction has touched although no request names them."""
        self.served: list[Waiter] | None = None
        """The blocked clients that this transaction has served. Their requests hold the results."""
        self.tries: list[Try] | None = None
        """One gate for each blocked client that this transaction has woken but could not serve itself. The writer's
        next command waits at these gates. One opens when its client has retried, and the clients that were blocked on
        the key after it have been served."""
        self.watching: Watching | None = None
        self._reply_bytes = 0
        self._total_bytes_max: int = limits.REPLY_BYTES_MAX
        self._bytes_max = LOGGED_BYTES_MAX if is_write else self._total_bytes_max
        """A request stops after a command or MULTI block when its replies exceed this many bytes. The rest of its
        pipeline becomes a new request."""
        self._is_rare = False
        """Whether every command of the present request has to take the slower `_call_rare`, as under CLIENT NO-TOUCH or
        with a SELECT in the request."""
        self._bounds: Bounds | None = None
        self._noted_count = 0
        """How many of the transaction's effects have been checked for keys on which clients are blocked."""
        self._block: WouldBlock | None = None
        self._clock = _nanoseconds()
        self._deadline = self._clock + int(limits.SECONDS_MAX * 1e9)

    def limit(self, seconds: float, reply_bytes: int = -1) -> None:
        """Sets the time, and optionally the bytes of replies, after which a request stops at the end of a command or
        MULTI block."""
        self._deadline = self._clock + int(seconds * 1e9)
        self._bytes_max = self._bytes_max if reply_bytes < 0 else reply_bytes

    def is_full(self) -> bool:
        """Whether this transaction has used up its time or its bytes of replies, so that further requests need a new
        one."""
        return self._reply_bytes > self._total_bytes_max or self._clock > self._deadline

    def locked(self) -> list[Name]:
        """Returns the key, if any, that a command such as a script has touched without declaring it, and could not use
        because it is locked."""
        return [] if self._bounds is None else self._bounds.locked

    def leader(self) -> Participant:
        """Returns `participant`, for callers that know that the transaction runs at a leader."""
        assert self.participant is not None
        return self.participant

    def run(self, request: Request) -> None:
        """Runs a request's commands and MULTI blocks until one cannot run or a limit is reached, and stores the replies
        in the request."""
        nanos, refusal, began = self._begin(request), self.refusal, self._clock
        replies, others = b"", None
        at = size = 0
        end = len(request.routes)
        while at < end:
            if refusal is not None and self.is_write:  # a step that only deletes may be exempt
                self.refusal = refusal_for(refusal, [each.row for each in request.routes[at : request.step_end(at)]])
            reply = self._step(request, at, nanos, may_wait=not at)
            if reply is None:
                self._stop(request, at, nanos)
                break
            if not at:
                replies = reply
            elif others is None:
                others = [replies, reply]
            else:
                others.append(reply)
            size += len(reply)
            at = len(nanos)
            if len(self.awaited.names) > 0 and not self._serve_behind(request, at):
                break
            if size > self._bytes_max or self._clock > self._deadline:
                break
        if not end:
            request.decline()
        if request.forwarded is not None and self._clock - began >= self.handlers.slow.nanos_min:
            self.handlers.note_forwarded(request, None)
        self.refusal = refusal
        self._reply_bytes += size
        request.set_replies(replies if others is None else b"".join(others), at)
        if size > LOGGED_BYTES_MAX and not self.is_write and self.handlers.conditions.reply_limit.bytes_max:
            self.handlers.conditions.reply_limit.note(request)

    def run_all(self, request: Request, part: RunPart, *, is_decided: bool) -> list[bytes]:
        """Runs this shard's commands of a cross-shard transaction, and returns their replies.

        Args:
            part: the coordinator's message from which the request was decoded, with the limits on its replies.
            is_decided: whether the other shards commit in any case. Then an internal error fails only its command, as
                any error does inside MULTI; otherwise it is raised.
        """
        nanos, replies, size, notices = self._begin(request), list[bytes](), 0, self.access.notices
        least, positions, began = part.least, part.positions, self._clock
        rooms, room = part.reply_limits, REPLY_BYTES_CEILING
        for at in range(len(request.routes)):
            if at >= least and size > self._total_bytes_max:
                break
            if rooms is not None and at in rooms:
                room = rooms[at] or REPLY_BYTES_CEILING
            if room < 0 and not is_decided:
                raise ReplyTooLong
            self.access.reply_room, notice_count = max(room, SHORT_REPLY_BYTES), len(notices)
            reply = (
                self._call_decided(request, at, nanos, room) if is_decided else self._call(request, at, nanos)
            ) or b""
            room -= len(reply)
            replies.append(reply)
            size += len(reply)
            for each in range(notice_count, len(notices) if len(positions) > 0 else 0):
                kind, event, key, number = notices[each]
                notices[each] = (kind, event, key, number | positions[at] << POSITION_SHIFT)
        if request.forwarded is not None and self._clock - began >= self.handlers.slow.nanos_min:
            self.handlers.note_forwarded(request, part.clients)
        return replies

    def _call_decided(self, request: Request, at: int, nanos: list[int], room: int) -> bytes | None:
        """Runs a command of a cross-shard transaction that can no longer be aborted, so a failure rolls back only this
        command. `room` is the bytes of replies left to its client; below 0, a long reply becomes an error."""
        access = self.access
        effect_count, undo_count, notice_count = len(access.effects), len(access.undo), len(access.notices)
        error = INTERNAL_ERROR
        try:
            reply = self._call(request, at, nanos)
            if room < 0 and reply is not None and len(reply) > SHORT_REPLY_BYTES:
                raise ReplyTooLong
            return reply
        except ReplyTooLong as refusal:
            error = reply_of(refusal, request.own_notes().errors)
        except Unreadable as damage:
            error = reply_of(ClientError(f"{damage.code} {damage}"), request.own_notes().errors)
        except Fatal:
            raise
        except Exception:  # noqa: BLE001 - a command ends here: what it ran into must not end the node
            console.log("error", f"{request.routes[at].name} failed:\n{traceback.format_exc()}")
        access.rollback_to(effect_count, undo_count)
        del access.notices[notice_count:], nanos[at:]
        nanos.append(0)
        self._select(request, at)
        return encode(error, access.protocol)

    def _begin(self, request: Request) -> list[int]:
        """Prepares the transaction for a request. Returns the list that collects the duration of each of its
        commands."""
        access, nanos = self.access, list[int]()
        access.select(request.database)
        access.protocol = request.protocol
        if access.space.config.is_standby:  # only `follow` sends write commands
            access.is_replica = not any(route.is_write for route in request.routes)
        self._is_rare = (
            request.caller.no_touch
            or request.switches is not None
            or request.before is not None
            or (not self.is_shared and (self.refusal is not None or self.handlers.conditions.notes_misses))
        )  # fmt: skip
        request.set_result(b"", 0, nanos, NO_STOP)
        return nanos

    def _stop(self, request: Request, at: int, nanos: list[int]) -> None:
        """Records in a request why its command or MULTI block at position `at` has not run: it blocks, or it needs keys
        that this transaction cannot use, so that it has to be routed again. A blocking command that is not the
        request's first only ends the request, and begins the next one."""
        if self.watching is not None:
            self.watching.restore(request, at)
        block, self._block = self._block, None
        if block is None:
            is_elsewhere = self.is_shared and self._bounds is not None and self._bounds.is_elsewhere
            request.decline(is_elsewhere)
        elif not at:
            on_timeout = encode(block.on_timeout, request.protocol)
            started, self._clock = self._clock, _nanoseconds()
            nanos.append(self._clock - started)
            request.block_on(Blocked(list(block.keys), block.timeout_ms, on_timeout, block.argv, block.again_ms))

    def _step(self, request: Request, at: int, nanos: list[int], *, may_wait: bool) -> bytes | None:
        """Runs the command or whole MULTI block at position `at`, and returns its replies; None if it blocks or cannot
        run here. If it raises, only its own effects are rolled back.

        Args:
            may_wait: whether the client will wait if the command blocks. Only then are that command's effects kept,
                such as the consumer that XREADGROUP has created.
        """
        access, kind, error = self.access, request.routes[at].kind, None
        effect_count, undo_count, notice_count = len(access.effects), len(access.undo), len(access.notices)
        notes = request.notes
        error_count = 0 if notes is None else len(notes.errors)
        access.reply_room = request.reply_bytes_max or REPLY_BYTES_CEILING
        try:
            access.may_block, access.may_stream = kind == BLOCKING, kind == PLAIN
            if kind == MULTI:
                reply = self._multi(request, at, nanos)
            elif kind & (TIED | SCRIPT) and self.is_bounded:
                found = self._bounded(request, at, at + 1, nanos)
                reply = None if found is None else found[0]
            else:
                reply = self._call(request, at, nanos)
            access.may_block = access.may_stream = False
            if reply is not None or (may_wait and self._block is not None):
                return reply
        except LongRange as long:
            return self._stream(request, long, nanos)
        except Unreadable as damage:
            if not (isinstance(damage, NotInExcerpt) and (at or self.follows_others)):
                error = ClientError(f"{damage.code} {damage}")
        except NeedsConnection:
            pass
        except ServerStops:
            error = ClientError("ERR the server is stopping; the script was rolled back")
        except Fatal, Undeclared:
            raise
        except ClientError as refusal:
            error = refusal
        except Exception:  # noqa: BLE001 - a step ends here: what it ran into must not end the node
            console.log("error", f"{request.routes[at].name} failed:\n{traceback.format_exc()}")
            error = ClientError(INTERNAL_ERROR.text.decode())
        access.may_block = access.may_stream = False
        access.rollback_to(effect_count, undo_count)
        del access.notices[notice_count:], nanos[at:]
        return self._fail_step(request, at, nanos, error, error_count)

    def _stream(self, request: Request, long: LongRange, nanos: list[int]) -> bytes:
        """Returns a placeholder for a long reply, such as that of a large LRANGE, which is sent later in pieces. The
        request stops after this command, so that a client has few such replies at a time."""
        entry = self.handlers.views.add(long)
        request.own_notes().long_ranges.append(entry)
        reply = entry[1]
        self.access.may_stream = False
        started, self._clock, self._deadline = self._clock, _nanoseconds(), 0
        nanos.append(self._clock - started)
        return reply

    def _fail_step(
        self, request: Request, at: int, nanos: list[int], error: ClientError | None, error_count: int
    ) -> bytes | None:
        """Drops the errors that a rolled-back command or MULTI block had recorded, and selects its database again.
        Returns its error replies, or None if it has not failed but blocks or has to be routed again."""
        notes = request.notes
        if notes is not None:
            del notes.errors[error_count:]
            notes.failed[:] = [each for each in notes.failed if each < at]
        self._select(request, at)
        if error is None:
            return None
        nanos += [0] * (request.step_end(at) - at)
        return request.replies_of_step(at, encode(reply_of(error, request.own_notes().errors), request.protocol))

    def _select(self, request: Request, at: int) -> None:
        number, self.access.protocol = request.context_at(at)
        self.access.select(number)

    def _call(self, request: Request, at: int, nanos: list[int]) -> bytes | None:
        """Calls a command's handler, and returns the encoded reply; None if the command would block."""
        route, argv = request.routes[at], request.commands[at]
        access = self.access
        access.counts_lookups, access.hits, access.misses = route.counts_lookups, 0, 0
        reply: Any
        try:
            if self._is_rare or route.kind & _NEEDS_MORE:
                reply = self._call_rare(request, at, route, argv)
            else:
                reply = route.run(access, argv)
        except ReplyTooLong:
            raise
        except ClientError as error:
            notes = request.own_notes()
            notes.failed.append(at)
            reply = reply_of(as_sent(error, argv), notes.errors)
        if route.kind == BLOCKING and type(reply) is WouldBlock:
            self._block = reply
            return None
        if type(reply) is not bytes and type(reply) is not Simple and type(reply) is not int:
            access.check_reply(estimated_size(reply))  # one string is no longer than what was stored
        data = encode(reply, self.access.protocol)
        started, self._clock = self._clock, _nanoseconds()
        took = self._clock - started
        if access.misses or access.hits != (1 if route.counts_lookups else 0):
            took = self._with_lookups(route, took)
        nanos.append(took)
        return data

    def _with_lookups(self, route: Route, took: int) -> int:
        hits, misses = self.access.hits, self.access.misses
        if route.counts_lookups and misses == 1 and not hits:
            return ~took
        return lookups.pack(took, hits, misses)

    def _call_rare(self, request: Request, at: int, route: Route, argv: list[bytes]) -> Any:
        access, handlers, switches = self.access, self.handlers, request.switches
        if switches is not None and at in switches:
            number, access.protocol = switches[at]
            access.select(number)
        self._call_before(request, at)
        if route.kind & (WATCH | UNWATCH):
            if self.participant is not None:
                self._watching().follow(request, route, argv)
            return OK
        if route.kind == SELECT:
            return OK  # the next command has the switch
        if route.kind == GUARD:
            return 1 if GUARDS[route.name] == ONCE else OK  # `_multi` does the work
        caller = request.caller_at(at)
        if route.kind == BETWEEN:
            return handlers.run_here(handlers.scripting.stand_in(caller), route, argv)
        if route.kind & (OPEN | OTHER) and caller.is_restricted():
            self._check_unnamed(request, caller, route, argv)
        access.leaves_no_trace = caller.no_touch
        if route.kind != SCRIPT:
            return handlers.run(access, route, argv, caller, self.refusal)
        if request.scripts is not None and route.name in BY_SHA1 and argv[1] in request.scripts:
            route = handlers.routes.by_name[BY_SHA1[route.name]]
            argv = [route.name.encode(), request.scripts[argv[1]], *argv[2:]]
        scripting, rng = handlers.scripting, access.rng
        scripting.request = request
        if request.seed:
            scripting.seeded.next_seed, access.rng = request.seed + at, scripting.seeded
        try:
            return handlers.run(access, route, argv, caller, self.refusal)
        finally:
            scripting.request, access.rng = None, rng

    def _check_unnamed(self, request: Request, caller: Caller, route: Route, argv: list[bytes]) -> None:
        """Raises ClientError if a command would read keys through a search index that its user's ACL forbids. The
        command does not name those keys, so they are checked here, against the index as this transaction sees it."""
        refusal = unnamed.refusal(caller.user, route.row, argv, self.access.space.catalog)
        if refusal is None:
            return
        scripting, may_decline = self.handlers.scripting, self.participant is not None
        if scripting.acl.is_audited and (caller.session_id or may_decline):
            scripting.note_key_denial(caller, route.row, "multi" if request.kinds & MULTI else "toplevel")
        raise refusal

    def _call_before(self, request: Request, at: int) -> None:
        """Catches up on a MULTI block's commands before position `at` that concern the connection or the server, such
        as CONFIG SET. This loop runs only commands on keys, and the client's node runs the others in between, in the
        block's order. While writes are refused they wait until after the block, because it may still be discarded."""
        before = request.before
        if before is not None and self.refusal is None:
            scripting = self.handlers.scripting
            scripting.block_clock = self.access.clock
            try:
                before(at, 0 if self.participant is None else self.participant.clock.last)
            finally:
                scripting.block_clock = None
            self.access.notes_new = self.access.notes_new or self.handlers.conditions.notes_new
            self._clock = _nanoseconds()

    def _watching(self) -> Watching:
        watching = self.watching
        if watching is None:
            watching = self.watching = Watching(self.leader(), self.access, self.handlers.conditions.node.incarnation)
        return watching

    # -- steps of several commands, and steps that may leave their keys

    def _multi(self, request: Request, at: int, nanos: list[int]) -> bytes | None:
        """Runs a MULTI block and returns its replies; a nil reply if a watched key has changed. Raises ClientError if
        one of its writes is refused, or if checking the block's condition or idempotency token gives an error. `_step`
        then rolls the block back."""
        end = request.step_end(at) - 1
        count = end - at - 1
        if self._is_rare:
            self._select(request, at)
        is_watched = len(request.watches) > 0 or self.watching is not None
        answer: bytes | None = None
        guards: Guards | None = None
        if is_watched and self.participant is not None and not self._watching().allows_exec(request, at):
            answer = encode(NULL_ARRAY, request.protocol)
        elif request.kinds & GUARD:
            rows = [route.row for route in request.routes[at + 1 : end]]
            guards = Guards(rows, request.commands[at + 1 : end], request.commands[end])
            if request.kinds & SCRIPT:
                self.handlers.scripting.cache_scripts(rows, request.commands[at + 1 : end])
            answer = guards.answer(self.access, self.refusal)
        if answer is not None:
            nanos += [0] * (count + 2)
            return request.replies_of_step(at, answer)
        nanos.append(0)
        found = self._block_calls(request, at + 1, end, nanos)
        nanos.append(0)
        if found is None:
            return None
        if self.refusal is not None and encode(Error(self.refusal.encode()), request.protocol) in found:
            raise ClientError(f"EXECABORT Transaction discarded because of: {self.refusal}")
        if guards is not None:
            guards.finish(self.access, found)
        if not self.is_shared:
            self._call_before(request, end)
            request.note_elements(found)
        return exec_replies(found)

    def _block_calls(self, request: Request, first: int, end: int, nanos: list[int]) -> list[bytes] | None:
        if not request.kinds & (TIED | SCRIPT):
            return self._calls(request, first, end, nanos)
        scripting = self.handlers.scripting
        scripting.block, scripting.block_commands = request.routes[first:end], request.commands[first:end]
        try:
            return (self._bounded if self.is_bounded else self._calls)(request, first, end, nanos)
        finally:
            scripting.block, scripting.block_commands = [], []

    def _bounded(self, request: Request, first: int, end: int, nanos: list[int]) -> list[bytes] | None:
        """Runs commands, such as scripts, that may touch keys which they have not declared. Returns their replies; None
        if such a key is locked or in another shard, so that they have to run another way."""
        access, bounds = self.access, self._bounds
        if bounds is None:
            bounds = self._bounds = Bounds(self.handlers.scripting, self.leader(), access, is_shared=self.is_shared)
            self.unnamed, bounds.awaited_shards = bounds.added, self.awaited_shards
        was_replica, access.is_replica = access.is_replica, access.is_replica or not self.is_write
        is_void = True
        bounds.begin(request)
        try:
            found = self._calls(request, first, end, nanos)
            is_void = False
        finally:
            counts = bounds.end(is_void=is_void)
            access.is_replica = was_replica
            self._select(request, end - 1)
        return found if counts else None

    def _calls(self, request: Request, first: int, end: int, nanos: list[int]) -> list[bytes]:
        found: list[bytes] = []
        for at in range(first, end):
            if self.access.reply_room < 0:
                raise ReplyTooLong
            reply = self._call(request, at, nanos) or b""
            self.access.reply_room -= len(reply)
            found.append(reply)
        return found

    # -- clients that wait

    def _serve_behind(self, request: Request, at: int) -> bool:
        """Serves the blocked clients, such as those in BLPOP, whose keys a request has just changed. Returns whether
        the request may go on to its next command.

        It may not if such a client cannot be served here and has to retry from its own node, because the request would
        overtake it.
        """
        effects, awaited = self.access.effects, self.awaited
        awaited.note(effects[self._noted_count :])
        self._noted_count = len(effects)
        if not awaited.ready or not self.is_write:
            return True
        if self.waiters is None or request.path == SIGNED:  # the waiters' changes are not those of its client
            request.own_notes().awaited.extend(awaited.ready)
            return False
        is_rare, woken_for = self._is_rare, self.serve_waiters()
        self._is_rare = is_rare
        self._select(request, at)
        if woken_for:
            request.own_notes().awaited.extend(woken_for)
        return not woken_for

    def serve_waiters(self) -> list[Name]:
        """Runs the commands of the blocked clients whose keys have changed, within this transaction. Returns the keys
        for which a client could not be served here, and was woken to retry from its own node."""
        waiters, awaited, tries, woken_for = self.waiters, self.awaited, self.tries or [], list[Name]()
        assert waiters is not None
        while awaited.ready:
            ready, awaited.ready = awaited.ready, {}
            for name in ready:
                if woken := waiters.serve(name, self._try_parked):
                    tries += woken
                    woken_for.append(name)
            awaited.note(self.access.effects[self._noted_count :])
            self._noted_count = len(self.access.effects)
        self.tries = tries or None
        return woken_for

    def _try_parked(self, waiter: Waiter, request: Request) -> Stop:
        """Runs the command of a blocked client again at this leader. Returns NONE if it is answered, BLOCKED if it goes
        on waiting, and DECLINED if it cannot run here, so that the client's node has to retry it."""
        in_place, names = self.leader().in_place, request.names()
        if not in_place.is_free(names, is_exclusive=True):
            return Stop.DECLINED
        if len(self.access.effects) > 0 and (awaited := in_place.awaited_shards(names)):
            touched = [(effect.db, effect.key) for effect in self.access.effects if effect.key is not None]
            inherited = NO_SHARDS.union(*in_place.awaited_shards(touched).values())
            if not all(map(inherited.issuperset, awaited.values())):
                return Stop.DECLINED  # the others in this transaction would wait for those shards
        reply = self._step(request, 0, self._begin(request), may_wait=False)
        if reply is None:
            block, self._block = self._block, None
            return Stop.DECLINED if block is None or block.again_ms else Stop.BLOCKED
        request.set_replies(reply, 1)
        if self.served is None:
            self.served = []
        self.served.append(waiter)
        return Stop.NONE


def exec_replies(elements: list[bytes]) -> bytes:
    """Returns the encoded replies of a whole block: OK for MULTI, QUEUED for each command, and the array for EXEC."""
    return b"%b%b*%d\r\n%b" % (_OK, _QUEUED * len(elements), len(elements), b"".join(elements))
