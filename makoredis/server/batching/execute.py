"""Runs requests on a keyspace, as one transaction: a leader's, a workspace, or the snapshot.

Invariants:
* A step that cannot finish is rolled back alone, and its request stops there. Other requests are not affected.
* A step that raises is rolled back alone, and is answered with an error.
* Clients that wait for a key are served right behind the step that changes it, in the same transaction.
* Nothing is counted or sent here: a request counts on its client's node, when its result arrives.
"""

import traceback
from collections.abc import Sequence
from time import perf_counter_ns
from typing import Any, Final

from makoredis.base import console
from makoredis.base.errors import ClientError, Fatal
from makoredis.cluster.net.batch_messages import Blocked, Result, Stop
from makoredis.commands.registry import WouldBlock
from makoredis.data.access import Access
from makoredis.server.batching import request as limits
from makoredis.server.batching.request import NO_STOP, Request
from makoredis.server.batching.waiters import Waiter, Waiters
from makoredis.server.crossshard.parts import Undeclared
from makoredis.server.lookup.keys import Name
from makoredis.server.lookup.reach import BLOCKING, EXEC, MULTI, SCRIPT, TIED, WATCH
from makoredis.server.request.constants import ARGUMENTS_MANY, INTERNAL_ERROR
from makoredis.server.request.handlers import Handlers
from makoredis.server.scripts.bounds import BY_SHA1, Bounds
from makoredis.server.scripts.scripting import ServerStops
from makoredis.txn.gate import Gate
from makoredis.txn.shard.awaited import AwaitedKeys
from makoredis.txn.shard.participant import Participant
from resp.encode import encode, encode_runs, encoder_table
from resp.replies import NULL_ARRAY, OK, QUEUED, Error

VECTOR_MIN: Final = 3
"""Fewer equal commands are as cheap one by one."""
UNLIMITED: Final = 1 << 50
"""Seconds or bytes that no request reaches."""

_OK: Final = OK.encoded
_QUEUED: Final = QUEUED.encoded


class Execution:
    """One transaction. At a leader the caller has checked that the requests' keys are the shard's and not locked."""

    def __init__(
        self, handlers: Handlers, access: Access, participant: Participant | None, *, is_write: bool, is_shared: bool
    ) -> None:
        """
        Args:
            participant: the leader that checks watches and knows the waiting clients; None if that is the caller's job.
            is_shared: whether it is a batch, which has nothing that `Handlers.invoke` would have to look at.
        """
        self.handlers = handlers
        self.access = access
        self.participant = participant
        self.is_write = is_write
        self.is_shared = is_shared
        self.is_bounded = participant is not None
        """Whether a step is declined if it touches a key that is locked, or in another shard."""
        self.refusal: str | None = None
        """The error for writes, as a leader with a full disk or too few replicas says. Not for a batch."""
        self.awaited = AwaitedKeys() if participant is None else participant.awaited
        self.waiters: Waiters | None = None
        """The clients to serve; None if this transaction cannot answer others."""
        self.names: list[Name] = []
        """All keys that were touched."""
        self.served: list[tuple[Waiter, Result]] = []
        self.tries: list[Gate] = []
        """Open when the clients that the last request has woken have tried their commands."""
        self.reply_bytes = 0
        self._bytes_max: int = limits.LOGGED_BYTES_MAX if is_write else limits.REPLY_BYTES_MAX
        """Of one request's replies."""
        self._protocol = 2
        self._encoders = encoder_table(2)
        self._bounds: Bounds | None = None
        self._bounded_count = 0
        """How many of `names` the bounds know."""
        self._noted_count = 0
        """How many effects the waiters were told of."""
        self._written: set[tuple[int, bytes | None]] = set()
        self._written_count = 0
        """How many effects are in `_written`."""
        self._block: WouldBlock | None = None
        self._elements: list[bytes] = []
        """Of the last EXEC's reply."""
        self._clock = perf_counter_ns()
        self._deadline = self._clock + int(limits.SECONDS_MAX * 1e9)

    def limit(self, seconds: float, reply_bytes: int | None = None) -> None:
        """Has requests stop between two steps after another time, or length of their replies."""
        self._deadline = self._clock + int(seconds * 1e9)
        self._bytes_max = self._bytes_max if reply_bytes is None else reply_bytes

    def is_full(self) -> bool:
        """Whether further requests belong in another transaction."""
        return self.reply_bytes > limits.REPLY_BYTES_MAX or self._clock > self._deadline

    def run(self, request: Request) -> Result:
        """Runs a request as far as it goes."""
        routes = request.routes
        self._select(request.database, request.protocol)
        self.names += request.names
        if self.tries:
            self.tries = []
        replies: list[bytes] = []
        nanos: list[int] = []
        at = size = 0
        stop = NO_STOP if routes else Stop.DECLINED
        while at < len(routes):
            reply = self._step(request, at, nanos, may_wait=not at)
            if reply is None:
                block, self._block = self._block, None
                if block is not None and not at:
                    return self._blocked(block)
                stop = Stop.DECLINED if block is None else Stop.NONE
                break
            replies.append(reply)
            size += len(reply)
            at = len(nanos)
            if self.awaited.names and not self._serve_behind(request, at):
                break
            if size > self._bytes_max or self._clock > self._deadline:
                break
        self.reply_bytes += size
        data = replies[0] if len(replies) == 1 else b"".join(replies)
        if self.is_shared:
            return Result(data, at, nanos, stop)
        sizes = [len(each) for each in (self._elements if at > len(replies) else replies)]
        return Result(data, at, nanos, stop, None, sizes)

    def _blocked(self, block: WouldBlock) -> Result:
        on_timeout = encode(block.on_timeout, self._protocol)
        started, self._clock = self._clock, perf_counter_ns()
        blocked = Blocked(list(block.keys), block.timeout_ms, on_timeout, block.argv, block.again_ms)
        return Result(b"", 0, [self._clock - started], Stop.BLOCKED, blocked)

    def _select(self, database: int, protocol: int) -> None:
        self.access.select(database)
        self.access.protocol = protocol
        if protocol != self._protocol:
            self._protocol, self._encoders = protocol, encoder_table(protocol)

    def _step(self, request: Request, at: int, nanos: list[int], *, may_wait: bool) -> bytes | None:
        """The replies of the step that begins at a command; None if it blocks or cannot run here.

        Args:
            may_wait: whether a command that blocks keeps its effects: XREADGROUP creates the consumer.
        """
        access, error = self.access, None
        effect_count, undo_count, notice_count = len(access.effects), len(access.undo), len(access.notices)
        try:
            reply = self._try_step(request, at, nanos)
            if reply is not None or (may_wait and self._block is not None):
                return reply
        except (Fatal, ServerStops, Undeclared):
            raise
        except ClientError as refusal:
            error = self.handlers.stats.error_reply(refusal)
        except Exception:  # noqa: BLE001 - a step ends here: what it ran into must not end the node
            console.log("error", f"{request.routes[at].name} failed:\n{traceback.format_exc()}")
            error = INTERNAL_ERROR
        finally:
            access.may_block = False
        access.rollback_to(effect_count, undo_count)
        del access.notices[notice_count:], nanos[at:]
        self._select(request.database, request.protocol)
        if error is None:
            return None
        nanos += [0] * (request.step_end(at) - at)
        return request.replies_of_step(at, encode(error, request.protocol))

    def _try_step(self, request: Request, at: int, nanos: list[int]) -> bytes | None:
        kind = request.routes[at].kind
        if kind == MULTI:
            return self._multi(request, at, nanos)
        if kind == WATCH:  # the client's node takes the result's timestamp as the keys' version
            for key in request.commands[at][1:]:
                # `peek` deletes a key that has expired, which must not count as a change later.
                self.leader().written.watch(request.database, key, is_missing=self.access.peek(key) is None)
            nanos.append(0)
            return _OK
        if kind in (TIED, SCRIPT) and self.is_bounded:
            found = self._bounded(request, at, at + 1, nanos)
            return None if found is None else found[0]
        self.access.may_block = kind == BLOCKING
        return self._call(request, at, nanos)

    def leader(self) -> Participant:
        """`participant`, where it is known to have one."""
        assert self.participant is not None
        return self.participant

    def _multi(self, request: Request, at: int, nanos: list[int]) -> bytes | None:
        """Raises: ClientError if a write is refused. All writes are refused then, so nothing is done in part."""
        routes, end, is_bounded = request.routes, at + 1, False
        while routes[end].kind != EXEC:
            is_bounded = is_bounded or (self.is_bounded and routes[end].kind in (TIED, SCRIPT))
            end += 1
        count = end - at - 1
        head = _OK + _QUEUED * count
        is_watched = bool(request.watches) and self.participant is not None
        if is_watched and not any(each.kind == EXEC for each in routes[:at]) and self._is_stale(request):
            nanos += [0] * (count + 2)
            return head + encode(NULL_ARRAY, request.protocol)
        nanos.append(0)
        found = self._bounded(request, at + 1, end, nanos) if is_bounded else self._calls(request, at + 1, end, nanos)
        nanos.append(0)
        if found is None:
            return None
        if self.refusal is not None and encode(Error(self.refusal.encode()), request.protocol) in found:
            raise ClientError(f"EXECABORT Transaction discarded because of: {self.refusal}")
        self._elements = found
        return b"%b*%d\r\n%b" % (head, count, b"".join(found))

    def _is_stale(self, request: Request) -> bool:
        """Whether a watched key was written, before this transaction or in it."""
        effects = self.access.effects
        self._written.update([(effect.db, effect.key) for effect in effects[self._written_count :]])
        self._written_count = len(effects)
        is_written = any((watch.db, watch.key) in self._written for watch in request.watches)
        return is_written or not self.leader().watches_hold(request.watches)

    def _bounded(self, request: Request, first: int, end: int, nanos: list[int]) -> list[bytes] | None:
        """Runs commands that may touch keys which they do not name. None: they went beyond this shard's free keys."""
        access, bounds = self.access, self._bounds
        if bounds is None:
            bounds = self._bounds = Bounds(self.handlers.scripting, self.leader(), access, is_shared=self.is_shared)
        bounds.names.update(self.names[self._bounded_count :])
        was_replica, access.is_replica = access.is_replica, not self.is_write
        found: list[bytes] | None = None
        bounds.begin(has_scripts=any(each.kind == SCRIPT for each in request.routes[first:end]))
        try:
            found = self._calls(request, first, end, nanos)
        finally:
            counts = bounds.end(is_void=found is None)
            access.is_replica = was_replica
            self._select(request.database, request.protocol)
        self.names += bounds.take_added()
        self._bounded_count = len(self.names)
        return found if counts else None

    def _calls(self, request: Request, first: int, end: int, nanos: list[int]) -> list[bytes]:
        found: list[bytes] = []
        for at in range(first, end):
            if request.switches is not None and at in request.switches:
                self._select(*request.switches[at])
            found.append(self._call(request, at, nanos) or b"")
        return found

    def _call(self, request: Request, at: int, nanos: list[int]) -> bytes | None:
        """Calls a handler. None: it would block."""
        access, route, argv = self.access, request.routes[at], request.commands[at]
        if route.kind == SCRIPT and route.name in BY_SHA1 and argv[1] in request.scripts:
            route = self.handlers.routes.by_name[BY_SHA1[route.name]]
            argv = [route.name.encode(), request.scripts[argv[1]], *argv[2:]]
        if self.is_shared and len(argv) <= ARGUMENTS_MANY:
            reply = route.call(self.handlers.stats, access, argv)
        else:
            access.leaves_no_trace = request.no_touch
            reply = self.handlers.invoke(access, route, argv, self.refusal)
        if type(reply) is WouldBlock:
            self._block = reply
            return None
        data: bytes = self._encoders[type(reply)](reply)
        started, self._clock = self._clock, perf_counter_ns()
        nanos.append(self._clock - started if reply is not None else ~(self._clock - started))
        return data

    # -- clients that wait

    def _serve_behind(self, request: Request, at: int) -> bool:
        """Serves the clients that wait for what was just changed. Returns whether the request may go on.

        It must not get ahead of a client that could only be woken.
        """
        effects, awaited = self.access.effects, self.awaited
        awaited.note(effects[self._noted_count :])
        self._noted_count = len(effects)
        if not awaited.ready or not self.is_write:
            return True
        if self.waiters is None:
            return False
        woken = self.serve_waiters()
        self._select(request.database, request.protocol)
        rest = zip(request.routes[at:], request.commands[at:])
        return not (woken and any((request.database, key) in woken for each, argv in rest for key in each.keys(argv)))

    def serve_waiters(self) -> set[Name]:
        """Serves the clients whose keys have changed. Returns the keys for which one was woken instead."""
        waiters, awaited = self.waiters, self.awaited
        assert waiters is not None
        woken: set[Name] = set()
        while awaited.ready:
            ready, awaited.ready = awaited.ready, {}
            for name in ready:
                tries = waiters.serve(name, self._try_parked)
                if tries:
                    self.tries += tries
                    woken.add(name)
            awaited.note(self.access.effects[self._noted_count :])
            self._noted_count = len(self.access.effects)
        return woken

    def _try_parked(self, waiter: Waiter, request: Request) -> Stop:
        """Runs a parked request. DECLINED: its node has to try it."""
        in_place = self.leader().in_place
        if not in_place.is_free(request.names, is_exclusive=True):
            return Stop.DECLINED
        if any(name not in self.names for name in in_place.awaited_shards(request.names)) and self.names:
            return Stop.DECLINED  # the others in this transaction would wait for those shards
        self._select(request.database, request.protocol)
        nanos: list[int] = []
        reply = self._step(request, 0, nanos, may_wait=False)
        if reply is None:
            block, self._block = self._block, None
            return Stop.DECLINED if block is None or block.again_ms else Stop.BLOCKED
        self.names += request.names
        self.served.append((waiter, Result(reply, 1, nanos)))
        return Stop.NONE

    # -- equal commands

    def run_equal(self, requests: Sequence[Request]) -> list[Result] | None:
        """Runs requests that are all one command through its vectorised handler. None: nothing has happened."""
        first, access = requests[0], self.access
        handler = first.routes[0].series if first.routes else None
        commands = None if handler is None or not self._may_vectorise(requests) else _equal_commands(requests)
        if handler is None or commands is None:
            return None
        self._select(first.database, first.protocol)
        replies: Sequence[Any] | None = None
        answers: list[bytes] = []
        try:
            replies = handler(access, *list(zip(*commands))[1:])
            if replies is not None and _string_bytes(replies) <= self._bytes_max:
                answers = encode_runs(replies, [len(request.commands) for request in requests], first.protocol)
        except ClientError:  # one command's
            pass
        except Fatal:
            raise
        except Exception:  # noqa: BLE001 - they run one by one then
            console.log("error", f"{first.routes[0].name}: a batch failed:\n{traceback.format_exc()}")
        if replies is None or not answers or sum(map(len, answers)) > self._bytes_max:
            access.rollback()
            return None
        each = (perf_counter_ns() - self._clock) // len(commands)
        nanos = [~each if reply is None else each for reply in replies]
        results: list[Result] = []
        end = 0
        for request, answer in zip(requests, answers):
            self.names += request.names
            start, end = end, end + len(request.commands)
            results.append(Result(answer, end - start, nanos[start:end]))
        return results

    def _may_vectorise(self, requests: Sequence[Request]) -> bool:
        """Vectorised handlers neither notify, nor count uses for LFU, nor stop for waiting clients."""
        config, awaited = self.access.space.config, self.awaited
        if config.notify_events or config.counts_uses:
            return False
        if not (self.is_write and awaited.names):
            return True
        return not awaited.ready and not any(name in awaited.names for request in requests for name in request.names)


def _string_bytes(replies: Sequence[Any]) -> int:
    """The length of the replies that are strings, which is known before they are encoded."""
    size = 0
    for reply in replies:
        if isinstance(reply, (bytes, bytearray)):
            size += len(reply)
    return size


def _equal_commands(requests: Sequence[Request]) -> list[list[bytes]] | None:
    """All commands, if there are enough and they have the same name, length, database and protocol."""
    first = requests[0]
    route, length = first.routes[0], len(first.commands[0])
    commands: list[list[bytes]] = []
    for request in requests:
        if request.database != first.database or request.protocol != first.protocol:
            return None
        if not request.routes:
            return None
        for each, argv in zip(request.routes, request.commands):
            if each is not route or len(argv) != length:
                return None
        commands += request.commands
    return commands if len(commands) >= VECTOR_MIN else None
