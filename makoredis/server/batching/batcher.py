"""Cuts what clients have sent into requests, and sends each turn's requests off in batches, one per shard.

A session has one request in flight, so its commands take effect in order whichever shards they go to. What it sends
meanwhile waits in its backlog. A command that cannot be in a request goes to the dispatcher, and from there to the
router as a job.
"""

from collections.abc import Callable, Sequence
from math import inf
from typing import Final

from makoredis.base.ids import NodeId, ShardId
from makoredis.cluster.net.batch_messages import Result, Stop
from makoredis.cluster.node import Node
from makoredis.server.batching import request as limits
from makoredis.server.batching.fast_path import FastPath
from makoredis.server.batching.leader import Batch, Leader, message_of
from makoredis.server.batching.multi_shard import MultiShard
from makoredis.server.batching.request import (
    BLOCKING,
    EXEC,
    KEYLESS,
    MESSAGE,
    MULTI,
    PLAIN,
    SCRIPT,
    WATCH,
    Batchable,
    Request,
)
from makoredis.server.conditions import Conditions
from makoredis.server.config.config import Config
from makoredis.server.jobs.pipelines import Pipelines
from makoredis.server.net.session import Session
from makoredis.server.request.in_flight import SEVERAL, Outstanding, Requests
from makoredis.server.request.keys import MESSAGE_KEY
from makoredis.server.scripts.bounds import is_unknown, text_of
from makoredis.server.scripts.scripting import Scripting
from makoredis.txn.commit.messages import WatchedKey

CAUTION_SECONDS = 1.0
"""For this long after a step was declined, the client's scripts are jobs; after a pipeline was split, its requests keep
to one shard. The next ones would most likely fare the same."""

_NO_KEYS: Final[list[bytes]] = []


class Batcher:
    """The requests of this node's clients."""

    def __init__(
        self,
        node: Node,
        config: Config,
        conditions: Conditions,
        scripting: Scripting,
        leader: Leader,
        requests: Requests,
        pipelines: Pipelines,
    ) -> None:
        self.node = node
        self.config = config
        self.conditions = conditions
        self.scripting = scripting
        self.shards = leader.shards
        self.batchable = leader.batchable
        self.leader = leader
        self.requests = requests
        self.pipelines = pipelines
        self.multi_shard = MultiShard(node, requests)
        self.fast_path = FastPath(node, conditions, requests, leader.send)
        self.batches: dict[int, list[Outstanding]] = {}
        """This turn's requests by shard."""
        self._on_result: Callable[[Outstanding, Result, int], None] = self._finish
        self._declined: set[int] = set()
        """Sessions whose next step is a job."""
        self._cautions: dict[int, tuple[int, float]] = {}
        """By session, the last `Stop` and until when it counts, monotonic seconds."""

    # -- cutting

    def begin(self, session: Session, commands: Sequence[list[bytes]], at: int) -> int:
        """Begins commands that nothing refuses. Returns how many; 0: the first is for the dispatcher."""
        shards: list[int] = []
        request = Request(session.id, session.database, session.protocol)
        step_count, caution = 0, self._caution_of(session) if self._cautions else 0
        redirects = self.conditions.redirects(session)
        if self._declined and session.id in self._declined:
            self._declined.remove(session.id)
        elif not (session.is_special and session.has_modes()):
            step_count = self._measure(session, commands, at, caution, request, shards)
        if at + max(len(shards), 1) < len(commands):
            is_apart = redirects or caution == Stop.SPLIT or self.conditions.monitors.sessions
            count = 0 if is_apart else self.pipelines.begin(session, commands, at, step_count)
            if count:
                return count
        if not shards or (redirects and self.shards.leaders.of(ShardId(shards[0]))[0] != self.shards.node):
            return 0
        if len(request.commands) > len(shards):
            request = self._request_of(session, commands[at : at + len(shards)])
        for shard in shards:
            if shard != shards[0]:
                request.shards = shards
                break
        self.add(session, request, shards[0] if request.shards is None else SEVERAL, self._on_result)
        return len(shards)

    def _measure(
        self,
        session: Session,
        commands: Sequence[list[bytes]],
        at: int,
        caution: int,
        request: Request,
        shards: list[int],
    ) -> int:
        """Finds the steps from a command on that can be one request. Returns how many they are.

        A request is any steps for one shard, or plain commands that are for one shard each. WATCH is followed by reads
        only, since its keys' version is that of the whole request.

        Args:
            request: gets their commands, and those of an incomplete step behind them.
            shards: gets the shard of each of their commands.
        """
        table = self.shards.slots.table
        may_spread = not table.sole_shard and self._may_spread(session, caution)
        is_spread = is_in_multi = is_watch = False
        shard = size = step_count = whole = 0
        bytes_max: int = limits.REQUEST_BYTES_MAX
        for place in range(at, min(at + limits.COMMANDS_MAX, len(commands))):
            argv = commands[place]
            each = self.batchable.get(argv[0])
            if each is None or not each.accepts(len(argv)):
                break
            for word in argv:
                size += len(word)
            if step_count and size > bytes_max:
                break
            kind, own, keys = each.kind, shard, _NO_KEYS
            if kind == MESSAGE:
                own = shard or table.shard_of(MESSAGE_KEY)
            elif each.only_key:
                own = table.shard_of(argv[each.only_key])
            elif kind not in (KEYLESS, MULTI, EXEC):
                keys = each.keys(argv)
                own = table.shard_of_all(keys)
            if kind not in (PLAIN, KEYLESS):
                if is_spread or not self._may_follow(session, each, argv, place - at, is_in_multi, caution):
                    break
                if kind == EXEC and not self._are_watches_in(session, shard):
                    break
                may_spread, is_watch = False, is_watch or kind == WATCH
                is_in_multi = kind == MULTI or (is_in_multi and kind != EXEC)
            if not own and not (is_in_multi and kind in (MULTI, KEYLESS)):
                break
            if (is_watch and (each.is_write or kind == MULTI)) or (shard and own != shard and not may_spread):
                break
            is_spread = is_spread or 0 < shard != own
            shard = own
            shards.append(own)
            self._append(session, request, each, argv, keys)
            if not is_in_multi and kind != KEYLESS:
                step_count, whole = step_count + 1, len(shards)
        if whole < len(shards):
            del shards[whole:]
        if shards and not shards[0]:  # MULTI came first
            shards[:] = [shards[-1]] * whole
        return step_count

    def _may_spread(self, session: Session, caution: int) -> bool:
        """The notifications of one transaction over several shards would be announced shard by shard."""
        return not (caution == Stop.SPLIT or self.conditions.redirects(session) or self.config.data.notify_events)

    def _may_follow(
        self, session: Session, each: Batchable, argv: list[bytes], place: int, is_in_multi: bool, caution: int
    ) -> bool:
        """Whether a command that is not plain may stand at a place of a request."""
        kind = each.kind
        if kind == SCRIPT:
            is_declined = caution != 0 and caution == Stop.DECLINED
            is_job = is_declined or session.is_restricted() or self.conditions.monitors.sessions
            return not is_job and not is_unknown(self.scripting, each.route, argv)
        if kind == BLOCKING:  # at the front it is `Waiting`'s; elsewhere the request stops before it if it blocks
            return place > 0
        if kind in (MULTI, EXEC):
            return is_in_multi == (kind == EXEC)
        return kind != WATCH or place == 0

    def _are_watches_in(self, session: Session, shard: int) -> bool:
        marks, slots = session.watch_marks, self.shards.slots
        return not marks or (len(marks) <= limits.WATCHES_MAX and all(slots.shard_of(key) == shard for _, key in marks))

    def _caution_of(self, session: Session) -> int:
        """The `Stop` that a session has met lately; 0 if none."""
        stop, until = self._cautions.get(session.id, (0, inf))
        if until <= self.node.now():
            del self._cautions[session.id]
            return 0
        return stop

    def _request_of(self, session: Session, commands: Sequence[list[bytes]]) -> Request:
        request = Request(session.id, session.database, session.protocol)
        for argv in commands:
            each = self.batchable[argv[0]]
            self._append(session, request, each, argv, each.keys(argv))
        return request

    def _append(
        self, session: Session, request: Request, each: Batchable, argv: list[bytes], keys: list[bytes]
    ) -> None:
        request.add(each, argv, keys)
        if each.kind == SCRIPT:
            text = text_of(self.scripting, each.route, argv)
            if text is not None and argv[1] not in request.scripts:
                request.scripts = {**request.scripts, argv[1]: text}
        elif each.kind == EXEC and session.watch_marks and not request.watches:
            request.watch([WatchedKey(number, key, ts) for (number, key), ts in session.watch_marks.items()])

    def shard_of(self, argv: list[bytes]) -> int:
        """The shard of a plain or blocking command's keys; 0 if it is another command, or they are in several."""
        each = self.batchable.get(argv[0])
        if each is None or each.kind not in (PLAIN, BLOCKING) or not each.accepts(len(argv)):
            return 0
        return self.shards.slots.table.shard_of_all(each.keys(argv))

    def add_blocking(
        self, session: Session, argv: list[bytes], on_result: Callable[[Outstanding, Result, int], None]
    ) -> bool:
        """Makes a blocking command a request that may be parked. False: it has to be a job."""
        shard = 0 if session.has_modes() else self.shard_of(argv)
        if shard:
            self.add(session, self._request_of(session, [argv]), shard, on_result)
        return bool(shard)

    # -- sending

    def add(
        self, session: Session, request: Request, shard: int, on_result: Callable[[Outstanding, Result, int], None]
    ) -> None:
        """Puts a request into this turn's batch for a shard."""
        outstanding = self.requests.track(session, request, shard, on_result)
        members = self.batches.get(shard)
        if members is None:
            self.batches[shard] = [outstanding]
        else:
            members.append(outstanding)

    def flush(self) -> None:
        """Sends this turn's batches to their leaders."""
        batches, self.batches = self.batches, {}
        for shard, members in batches.items():
            members = [each for each in members if self.requests.is_unsent(each)]
            if shard == SEVERAL:
                self.multi_shard.add(members)
            elif members:
                self._send(ShardId(shard), members)

    def _send(self, shard: ShardId, members: list[Outstanding]) -> None:
        """Without a leader the requests wait, and `Requests` sends each when there is one."""
        shards = self.shards
        asked = self.requests.reachable_leader(shard)
        if asked is None:
            return
        leader, term = asked
        if leader == shards.node:
            self.leader.run(self._batch_of(shard, members, asked))
            return
        shards.wake(shard)  # the leader may be gone unnoticed
        if self.fast_path.is_on and (recorded := self.fast_path.choose(shard, term, members)):
            batch = self._batch_of(shard, recorded, asked)
            self.fast_path.record(batch, leader, term)
            shards.send(NodeId(leader), message_of(self.node, batch, term))
            self.requests.forwarded_count += 1
            members = [each for each in members if each.tally is None]
        portions: list[list[Outstanding]] = [[]]
        size = 0
        for outstanding in members:
            own = outstanding.own_request().size()
            if own > limits.REQUEST_BYTES_MAX:
                self.requests.send(outstanding)  # a long message may be overtaken, which must delay nobody else
                continue
            size += own
            if size > limits.REQUEST_BYTES_MAX:
                portions.append([])
                size = own
            portions[-1].append(outstanding)
        for portion in filter(None, portions):
            shards.send(NodeId(leader), message_of(self.node, self._batch_of(shard, portion, asked), term))
            self.requests.forwarded_count += 1

    def _batch_of(self, shard: ShardId, members: list[Outstanding], asked: tuple[int, int]) -> Batch:
        """The first attempt of requests."""
        after_ts = 0
        for outstanding in members:
            outstanding.asked, outstanding.attempt, outstanding.is_unsent = asked, 1, False
            after_ts = max(after_ts, outstanding.session.seen_ts)
        requests = [outstanding.own_request() for outstanding in members]
        return Batch(self.shards.node, self.shards.incarnation, shard, requests, after_ts)

    # -- results

    def _finish(self, outstanding: Outstanding, result: Result, ts: int) -> None:
        """Sends the replies. The commands that have not run are the session's next ones."""
        session, request = outstanding.session, outstanding.own_request()
        count, commands = result.count, request.commands
        self.requests.accounts.request_answered(session, request, result)
        if self.conditions.monitors.sessions:
            for at in range(count):
                self.conditions.monitors.feed(session, request.kinds[at].route.row, commands[at])
        if request.watches and any(each.kind == EXEC for each in request.kinds[:count]):
            session.watch_marks.clear()
        elif count and request.kinds[0].kind == WATCH and result.replies[:1] == b"+":
            for key in commands[0][1:]:
                session.watch_marks.setdefault((request.database, key), ts)
        if count < len(commands):
            session.backlog.extendleft(reversed(commands[count:]))
            if result.stop == Stop.DECLINED:
                self._declined.add(session.id)
            if result.stop != Stop.NONE:
                self._cautions[session.id] = (result.stop, self.node.now() + CAUTION_SECONDS)
        replies = result.replies
        if count:
            session.judge_answers(len(replies), count)
        self.requests.reply(session, replies)

    def session_closed(self, session: Session) -> None:
        self._declined.discard(session.id)
        self._cautions.pop(session.id, None)
