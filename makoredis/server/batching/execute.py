"""Runs the requests of a batch on a leader's keyspace, as one transaction.

Invariants:
* A step that cannot finish is rolled back alone, and its request stops there. Other requests are not affected.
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
from makoredis.server.batching.request import BLOCKING, EXEC, MULTI, NO_STOP, SCRIPT, TIED, WATCH, Batchable, Request
from makoredis.server.batching.waiters import Waiter, Waiters
from makoredis.server.request.constants import ARGUMENTS_MANY
from makoredis.server.request.handlers import Handlers
from makoredis.server.request.keys import Name
from makoredis.server.scripts.bounds import Bounds, with_text
from makoredis.txn.gate import Gate
from makoredis.txn.shard.participant import Participant
from resp.encode import encode, encode_runs, encoder_table
from resp.replies import NULL_ARRAY, OK, QUEUED

VECTOR_MIN: Final = 3
"""Fewer equal commands are as cheap one by one."""

_OK: Final = OK.encoded
_QUEUED: Final = QUEUED.encoded


def blocked_of(block: WouldBlock, protocol: int) -> Blocked:
    """A `WouldBlock` as it travels."""
    return Blocked(list(block.keys), block.timeout_ms, encode(block.on_timeout, protocol), block.argv, block.again_ms)


class Execution:
    """One transaction. The caller has checked that the requests' keys are this shard's and not locked."""

    def __init__(
        self, handlers: Handlers, participant: Participant, access: Access, waiters: Waiters | None, *, is_write: bool
    ) -> None:
        """
        Args:
            waiters: the clients to serve; None if this transaction cannot answer others.
        """
        self.handlers = handlers
        self.participant = participant
        self.access = access
        self.waiters = waiters
        self.is_write = is_write
        self.names: list[Name] = []
        """All keys that were touched."""
        self.served: list[tuple[Waiter, Result]] = []
        self.tries: list[Gate] = []
        """Open when the clients that the last request has woken have tried their commands."""
        self.reply_bytes = 0
        self._bytes_max: int = limits.LOGGED_BYTES_MAX if is_write else limits.REPLY_BYTES_MAX
        """Of one request's replies."""
        self._bounds: Bounds | None = None
        self._bounded_count = 0
        """How many of `names` the bounds know."""
        self._noted_count = 0
        """How many effects the waiters were told of."""
        self._written: set[tuple[int, bytes | None]] = set()
        self._written_count = 0
        """How many effects are in `_written`."""
        self._block: WouldBlock | None = None
        self._clock = perf_counter_ns()
        self._deadline = self._clock + int(limits.SECONDS_MAX * 1e9)

    def lift_time_limit(self) -> None:
        """For a request that has run to its end before, and must do so again."""
        self._deadline += 1 << 60

    def is_full(self) -> bool:
        """Whether further requests belong in another transaction."""
        return self.reply_bytes > limits.REPLY_BYTES_MAX or self._clock > self._deadline

    def run(self, request: Request) -> Result:
        """Runs a request as far as it goes."""
        access, kinds = self.access, request.kinds
        self._select(request)
        self.names += request.names
        if self.tries:
            self.tries = []
        replies: list[bytes] = []
        nanos: list[int] = []
        at = size = 0
        stop = NO_STOP if len(kinds) == len(request.commands) else Stop.DECLINED
        while at < len(kinds) and stop is NO_STOP:
            effect_count, undo_count, notice_count = len(access.effects), len(access.undo), len(access.notices)
            reply = self._step(request, at, nanos)
            if reply is None:
                block, self._block = self._block, None
                if block is not None and not at:  # its effects stay: XREADGROUP creates the consumer
                    started, self._clock = self._clock, perf_counter_ns()
                    return Result(b"", 0, [self._clock - started], Stop.BLOCKED, blocked_of(block, request.protocol))
                access.rollback_to(effect_count, undo_count)
                del access.notices[notice_count:], nanos[at:]
                stop = Stop.DECLINED if block is None else Stop.NONE
                break
            replies.append(reply)
            size += len(reply)
            at = len(nanos)
            if self.participant.awaited.names and not self._serve_behind(request, at):
                break
            if size > self._bytes_max or self._clock > self._deadline:
                break
        self.reply_bytes += size
        return Result(replies[0] if len(replies) == 1 else b"".join(replies), at, nanos, stop)

    def _select(self, request: Request) -> None:
        self.access.select(request.database)
        self.access.protocol = request.protocol

    def _step(self, request: Request, at: int, nanos: list[int]) -> bytes | None:
        """The replies of the step that begins at a command; None if it blocks or cannot run here."""
        kind = request.kinds[at].kind
        try:
            if kind == MULTI:
                return self._multi(request, at, nanos)
            if kind == WATCH:  # the client's node takes the result's timestamp as the keys' version
                for key in request.commands[at][1:]:
                    # `peek` deletes a key that has expired, which must not count as a change later.
                    self.participant.written.watch(request.database, key, is_missing=self.access.peek(key) is None)
                nanos.append(0)
                return _OK
            if kind in (TIED, SCRIPT):
                found = self._bounded(request, at, at + 1, nanos)
                return None if found is None else found[0]
            self.access.may_block = kind == BLOCKING
            return self._call(request.kinds[at], request.commands[at], request, nanos)
        except Fatal:
            raise
        except Exception:  # noqa: BLE001 - the command is tried again as a job, which fails alone
            _log_failure(request.kinds[at].route.name)
            return None
        finally:
            self.access.may_block = False

    def _multi(self, request: Request, at: int, nanos: list[int]) -> bytes | None:
        kinds, end, is_bounded = request.kinds, at + 1, False
        while kinds[end].kind != EXEC:
            is_bounded = is_bounded or kinds[end].kind in (TIED, SCRIPT)
            end += 1
        count = end - at - 1
        head = _OK + _QUEUED * count
        if request.watches and not any(each.kind == EXEC for each in kinds[:at]) and self._is_stale(request):
            nanos += [0] * (count + 2)
            return head + encode(NULL_ARRAY, request.protocol)
        nanos.append(0)
        found = self._bounded(request, at + 1, end, nanos) if is_bounded else self._calls(request, at + 1, end, nanos)
        nanos.append(0)
        return None if found is None else b"%b*%d\r\n%b" % (head, count, b"".join(found))

    def _is_stale(self, request: Request) -> bool:
        """Whether a watched key was written, before this transaction or in it."""
        effects = self.access.effects
        self._written.update([(effect.db, effect.key) for effect in effects[self._written_count :]])
        self._written_count = len(effects)
        is_written = any((watch.db, watch.key) in self._written for watch in request.watches)
        return is_written or not self.participant.watches_hold(request.watches)

    def _bounded(self, request: Request, first: int, end: int, nanos: list[int]) -> list[bytes] | None:
        """Runs commands that may touch keys which they do not name. None: they went beyond this shard's free keys."""
        access, bounds = self.access, self._bounds
        if bounds is None:
            bounds = self._bounds = Bounds(self.handlers.scripting, self.participant, access, set(), is_shared=True)
        bounds.names.update(self.names[self._bounded_count :])
        was_replica, access.is_replica = access.is_replica, not self.is_write
        found: list[bytes] | None = None
        bounds.begin(has_scripts=any(each.kind == SCRIPT for each in request.kinds[first:end]))
        try:
            found = self._calls(request, first, end, nanos)
        finally:
            counts = bounds.end(is_void=found is None)
            access.is_replica = was_replica
            self._select(request)
        self.names += bounds.take_added()
        self._bounded_count = len(self.names)
        return found if counts else None

    def _calls(self, request: Request, first: int, end: int, nanos: list[int]) -> list[bytes]:
        return [self._call(request.kinds[at], request.commands[at], request, nanos) or b"" for at in range(first, end)]

    def _call(self, kind: Batchable, argv: list[bytes], request: Request, nanos: list[int]) -> bytes | None:
        """Calls a handler. None: it would block."""
        access, route = self.access, kind.route
        if kind.kind == SCRIPT and argv[1] in request.scripts:
            argv = with_text(argv, request.scripts[argv[1]])
            route = self.handlers.routes.by_name[argv[0].decode().upper()]
        if len(argv) > ARGUMENTS_MANY:
            access.space.begins_long(len(argv))
        reply = route.call(self.handlers.stats, access, argv)
        if type(reply) is WouldBlock:
            self._block = reply
            return None
        data: bytes = encoder_table(request.protocol)[type(reply)](reply)
        started, self._clock = self._clock, perf_counter_ns()
        nanos.append(self._clock - started if reply is not None else ~(self._clock - started))
        return data

    # -- clients that wait

    def _serve_behind(self, request: Request, at: int) -> bool:
        """Serves the clients that wait for what was just changed. Returns whether the request may go on.

        It must not get ahead of a client that could only be woken.
        """
        effects, awaited = self.access.effects, self.participant.awaited
        awaited.note(effects[self._noted_count :])
        self._noted_count = len(effects)
        if not awaited.ready or not self.is_write:
            return True
        if self.waiters is None:
            return False
        woken = self.serve_waiters()
        self._select(request)
        rest = zip(request.kinds[at:], request.commands[at:])
        return not (woken and any((request.database, key) in woken for kind, argv in rest for key in kind.keys(argv)))

    def serve_waiters(self) -> set[Name]:
        """Serves the clients whose keys have changed. Returns the keys for which one was woken instead."""
        waiters, awaited = self.waiters, self.participant.awaited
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
        access, in_place = self.access, self.participant.in_place
        if not in_place.is_free(request.names, is_exclusive=True):
            return Stop.DECLINED
        if any(name not in self.names for name in in_place.awaited_shards(request.names)) and self.names:
            return Stop.DECLINED  # the others in this transaction would wait for those shards
        self._select(request)
        effect_count, undo_count, notice_count = len(access.effects), len(access.undo), len(access.notices)
        nanos: list[int] = []
        reply = self._step(request, 0, nanos)
        if reply is None:
            block, self._block = self._block, None
            access.rollback_to(effect_count, undo_count)
            del access.notices[notice_count:]
            return Stop.DECLINED if block is None or block.again_ms else Stop.BLOCKED
        self.names += request.names
        self.served.append((waiter, Result(reply, 1, nanos)))
        return Stop.NONE

    # -- equal commands

    def run_equal(self, requests: Sequence[Request]) -> list[Result] | None:
        """Runs requests that are all one command through its vectorised handler. None: nothing has happened."""
        first, access = requests[0], self.access
        handler = first.kinds[0].route.series if first.kinds else None
        commands = None if handler is None or not self._may_vectorise() else _equal_commands(requests)
        if handler is None or commands is None:
            return None
        self._select(first)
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
            _log_failure(first.kinds[0].route.name)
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

    def _may_vectorise(self) -> bool:
        """Vectorised handlers neither notify, nor count uses for LFU, nor stop for waiting clients."""
        config = self.access.space.config
        is_observed = config.notify_events or config.counts_uses or (self.is_write and self.participant.awaited.names)
        return not is_observed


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
    kind, length = first.kinds[0], len(first.commands[0])
    commands: list[list[bytes]] = []
    for request in requests:
        if request.database != first.database or request.protocol != first.protocol:
            return None
        if len(request.kinds) != len(request.commands):
            return None
        for each, argv in zip(request.kinds, request.commands):
            if each is not kind or len(argv) != length:
                return None
        commands += request.commands
    return commands if len(commands) >= VECTOR_MIN else None


def _log_failure(name: str) -> None:
    """Logs the exception being handled. The commands then run one by one, so no client would notice the defect."""
    console.log("error", f"{name}: a batch failed; its requests run one by one:\n{traceback.format_exc()}")
