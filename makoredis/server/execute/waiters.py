"""The clients of all nodes that wait for keys of a shard, at its leader (docs/adr/0086).

A waiter is one of two kinds:

* *Parked*: all its keys are in this shard. The leader has its request and runs it right behind the change.
* *Registered*: its command needs other shards, or its client's node. The leader wakes that node, and keeps an element
  back for it. The pusher is answered meanwhile, and its next command waits for that try, and for those of the further
  waiters that its change has something for.

Waiters are woken together, one for each element. All but the first are *behind*: their tries come here as guests
(`crossshard.home_last`), and share a transaction in the order of the queue. A parked waiter between them joins them.

A parked request that takes something is run only within its timeout, and while its node's lease is fresh. Otherwise its
client may be gone, so the waiter becomes a registered one, and keeps its place (docs/adr/0086). So does any
parked request below the leader's authority floor, because its node has to check it again.

Waiters stand in one queue per key and kind of command, in order of arrival. Serving stops at the first that finds
nothing, so a wake-up costs the same however many wait. The queues end with the leadership; the clients' nodes notice
that, and come again. They say how long each client has waited, and that restores its place.
"""

from collections import OrderedDict
from collections.abc import Callable, Sequence
from itertools import takewhile
from math import inf
from operator import attrgetter
from typing import Final

from makoredis.base.errors import Unreadable
from makoredis.base.ids import NodeId
from makoredis.cluster.net.batch_messages import Stop, WakeWaiter
from makoredis.commands.table import CommandRow
from makoredis.data.tables import delete
from makoredis.data.values import List, SortedSet, Stream
from makoredis.server.lookup.keys import Name
from makoredis.server.sessions.request import Request
from makoredis.server.state.peer_leases import PeerLeases
from makoredis.txn.dedup.records import Origin
from makoredis.txn.gate import Gate, JointGate
from makoredis.txn.shard.participant import Participant

LIST: Final = "list"
SORTED_SET: Final = "sorted_set"
READERS: Final = "stream"
"""The queue of XREAD. Every reader gets a new entry, so serving never stops early."""


def queue_of(row: CommandRow, argv: Sequence[bytes]) -> str:
    """Names the queue of a blocking command. Within a queue, what the first waiter cannot get, no other can."""
    if row.name != "XREADGROUP":
        return row.group
    words = [word.upper() for word in argv]
    at = words.index(b"GROUP")
    claim = argv[words.index(b"CLAIM") + 1] if b"CLAIM" in words[:-1] else b""
    return f"group {argv[at + 1].hex()} {claim.hex()}"


def is_exact(queue: str) -> bool:
    """Whether a leader can tell from a key's value alone if a waiter can be served."""
    return queue in (LIST, SORTED_SET)


class Try(Gate):
    """Opens when a woken client's node has tried its command, and those have been served that waited behind it."""

    def __init__(self, number: int, last_number: int, woken_ts: int, woken_us: int, due: list["Try"]) -> None:
        super().__init__()
        self._due = due
        self.number = number
        """That of its waiter."""
        self.last_number = last_number
        """Of the last waiter that was there at the change. Later ones could keep it closed for ever."""
        self.woken_ts = woken_ts
        self.woken_us = woken_us
        self.is_over = False
        """Whether its command has run or it has ended, so that it holds up no other try."""
        self.ahead: Try | None = None
        """The try before it on the key that it was woken for."""
        self.key: bytes | None = None
        """That key, as long as its node knows the try to be behind."""

    def waits_for(self) -> "Try | None":
        """Returns the nearest try before it that is not over."""
        ahead = self.ahead
        while ahead is not None and ahead.is_over:
            ahead = ahead.ahead
        self.ahead = ahead
        return ahead

    def release(self) -> None:
        self._due.append(self)  # opening it here would recurse along the whole chain


class Waiter:
    """A client that waits."""

    def __init__(
        self, node: NodeId, origin: Origin, sequence: int, names: list[Name], queue: str, request: Request | None
    ) -> None:
        self.node = node
        self.origin = origin
        self.sequence = sequence
        self.names = names
        self.queue = queue
        self.request = request
        """None: it is only registered."""
        self.deadline = inf
        """When the timeout of a parked request ends; monotonic seconds."""
        self.authority = 0
        """A parked request was admitted under this version."""
        self.number = 0
        """Counts the waiters of a leadership, in order of arrival."""
        self.since = 0.0
        """The client began to wait at this time, in monotonic seconds. Queues are served in this order."""
        self.tried: Try | None = None
        """While it is woken."""


TryParked = Callable[[Waiter, Request], Stop]


class Waiters:
    """The queues of one leadership."""

    def __init__(
        self, participant: Participant, leases: PeerLeases, send: Callable[[NodeId, WakeWaiter], None]
    ) -> None:
        self.participant = participant
        self.leases = leases
        self.send = send
        self.count_by_node: dict[int, int] = {}
        self.by_origin: dict[Origin, Waiter] = {}
        self._queues: dict[Name, dict[str, OrderedDict[Origin, Waiter]]] = {}
        self._unsorted: dict[tuple[Name, str], float] = {}
        """The end of each of these queues is out of order, from the waiters with this `since` on."""
        self._woken: dict[Origin, Waiter] = {}
        """Those whose `tried` is closed."""
        self._tries: dict[Name, dict[Try, None]] = {}
        """This has their gates by key."""
        self._joint_tries: dict[Name, Gate] = {}
        """The pushers of a key share one gate for all its tries, until another waiter is woken."""
        self._count = 0
        self.ended: list[Try] = []
        """Tries that are over. `follow_ended` opens them, once the waiters behind them have been looked at."""
        self._due: list[Try] = []
        """These tries are over, and so are all to which they have passed on."""
        self._has_run = False
        """Whether a try has run without ending since the last `follow_ended`."""

    def add(self, waiter: Waiter) -> None:
        """Queues a waiter. A client that is there already for the same keys keeps its place."""
        old = self.by_origin.get(waiter.origin)
        if old is not None and old.sequence > waiter.sequence:
            return
        is_new = old is None or old.names != waiter.names or old.queue != waiter.queue
        if old is not None:
            self._end_try(old)
            if is_new:
                self.remove(old)
        self._count += is_new
        self.count_by_node[waiter.node] = self.count_by_node.get(waiter.node, 0) + is_new
        waiter.number = self._count if old is None or is_new else old.number
        waiter.since = self.leases.now() if old is None or is_new else old.since
        awaited = self.participant.awaited
        self.by_origin[waiter.origin] = waiter
        for name in waiter.names:
            queues = self._queues.setdefault(name, {})
            if waiter.queue not in queues:
                queues[waiter.queue] = OrderedDict()
            queues[waiter.queue][waiter.origin] = waiter
            awaited.names[name] = None
        if waiter.request is None and is_exact(waiter.queue):
            present = self._present(waiter)  # something may have come since its last try
            awaited.ready.update(dict.fromkeys(present))
            if any(not self._has_something(name, waiter.queue, 0) for name in present):  # it has the wrong type
                self._wake(waiter)
        elif waiter.request is None and (is_new or (old is not None and old.request is not None)):
            self._wake(waiter)

    def backdate(self, origin: Origin, sequence: int, waited_us: int) -> None:
        """Moves a waiter ahead of those that have waited for a shorter time."""
        waiter, since = self.by_origin.get(origin), self.leases.now() - waited_us / 1e6
        if waiter is not None and waiter.sequence == sequence and since < waiter.since:
            waiter.since = since
            for name in waiter.names:
                self._unsorted[name, waiter.queue] = min(since, self._unsorted.get((name, waiter.queue), since))

    def _sort(self, name: Name, kind: str, queue: OrderedDict[Origin, Waiter]) -> None:
        since = self._unsorted.pop((name, kind))
        end = list(takewhile(lambda waiter: waiter.since >= since, reversed(queue.values())))
        for waiter in sorted(end, key=attrgetter("since", "number")):
            queue.move_to_end(waiter.origin)

    def forget(self, origin: Origin, sequence: int) -> None:
        """A client waits no longer. What was kept back for it is the next one's."""
        waiter = self.by_origin.get(origin)
        if waiter is not None and waiter.sequence <= sequence:
            if waiter.tried is not None:
                self._pass_on(waiter)
            self.remove(waiter)

    def remove(self, waiter: Waiter) -> None:
        self._end_try(waiter)
        del self.by_origin[waiter.origin]
        self.count_by_node[waiter.node] -= 1
        for name in waiter.names:
            queues = self._queues[name]
            del queues[waiter.queue][waiter.origin]
            if not queues[waiter.queue]:
                del queues[waiter.queue]
                self._unsorted.pop((name, waiter.queue), None)
            if not queues:
                delete(self._queues, name)
                delete(self.participant.awaited.names, name)

    def dismiss(self, waiters: list[Waiter]) -> None:
        """Hands waiters back to their nodes, which try their commands again."""
        for waiter in waiters:
            self.send(waiter.node, WakeWaiter(self.participant.shard, *waiter.origin))
            self.forget(waiter.origin, waiter.sequence)

    def dismiss_node(self, node: int) -> None:
        """Dismisses all waiters of one node."""
        self.dismiss([waiter for waiter in self.by_origin.values() if waiter.node == node])

    def close(self) -> None:
        """The leadership is over, or nobody waits."""
        self.dismiss(list(self.by_origin.values()))
        self.follow_ended([])

    def has_work(self) -> bool:
        """Whether `serve` or `follow_ended` is due."""
        return len(self.participant.awaited.ready) > 0 or len(self.ended) > 0 or self._has_run

    def tick(self) -> None:
        """A node that does not try a woken command holds up nobody for long."""
        latest = self.participant.now_us - self.participant.resolve_after_us
        late = [waiter for waiter in self._woken.values() if waiter.tried and waiter.tried.woken_us < latest]
        silent = {waiter.node for waiter in late if not self.leases.is_fresh(waiter.node)}
        self.dismiss(late)
        for node, count in self.count_by_node.items():
            if count and (node in silent or not self.leases.is_present(NodeId(node))):
                self.dismiss_node(node)

    def serve(self, name: Name, try_parked: TryParked) -> list[Try]:
        """Serves or wakes the waiters of a key that has changed. Returns the `tried` gates of those it has woken."""
        participant, tries = self.participant, list[Try]()
        table = participant.space.slot_table
        for kind, queue in list(self._queues.get(name, {}).items()):
            if len(self._unsorted) > 0 and (name, kind) in self._unsorted:
                self._sort(name, kind, queue)
            if table is not None and table.shard_of(name[1]) != participant.shard:
                self.dismiss(list(queue.values()))
            else:
                self._serve_queue(name, kind, queue, try_parked, tries)
        return tries

    def follow_ended(self, successors: list[Try]) -> None:
        """Opens the tries that are over, or has them wait for those to which they have passed on."""
        ended, self.ended = self.ended, []
        if len(ended) > 0 or self._has_run:
            self._has_run = False
            self._wake_firsts()
        for tried in ended:
            behind = [each for each in successors if each.number <= tried.last_number]
            for each in behind:
                each.last_number = min(each.last_number, tried.last_number)
            if behind:
                JointGate(behind).waiters.append(tried)
            else:
                tried.release()
        while len(self._due) > 0:
            self._due.pop().open()

    def try_of(self, origin: Origin) -> Try | None:
        """Returns the try of a client that is woken."""
        waiter = self._woken.get(origin)
        return None if waiter is None else waiter.tried

    def note_run(self, origin: Origin) -> None:
        """A woken client's move has run, and now waits for other tries. Those must not wait for it in turn."""
        tried = self.try_of(origin)
        if tried is not None:
            tried.is_over = self._has_run = True

    def _wake_firsts(self) -> None:
        """Wakes the waiters again that are no longer behind, because a node may be unable to send a guest."""
        for waiter in self._woken.values():
            tried = waiter.tried
            if tried is not None and tried.waits_for() is None and tried.key is not None and not tried.is_over:
                self.send(waiter.node, WakeWaiter(self.participant.shard, *waiter.origin, tried.key))
                tried.key, tried.woken_us = None, self.participant.now_us

    def tries_on(self, names: list[Name], since_ts: int) -> list[Gate]:
        """Returns gates for the waiters of these keys that are woken now, if that was not before a timestamp."""
        gates: list[Gate] = []
        for name in names:
            tries = self._tries.get(name)
            if tries is not None and since_ts:
                gates += [each for each in tries if each.woken_ts >= since_ts]
            elif tries is not None:
                if name not in self._joint_tries:
                    self._joint_tries[name] = JointGate(list(tries))
                gates.append(self._joint_tries[name])
        return gates

    def _serve_queue(
        self, name: Name, kind: str, queue: OrderedDict[Origin, Waiter], try_parked: TryParked, tries: list[Try]
    ) -> None:
        served: list[Waiter] = []
        dismissed: list[Waiter] = []
        held: list[Waiter] = []  # parked behind a woken waiter, whose try passes on to them
        last: Try | None = None
        kept_back = 0
        for waiter in queue.values():
            tried = waiter.tried
            if tried is not None and tried.is_over and is_exact(kind):
                continue
            if not self._has_something(name, kind, kept_back):
                break
            if waiter.request is not None and kind != READERS and not kept_back and not self._has_lease(waiter):
                waiter.request = None
            if self.participant.floor.refuses(waiter.authority):
                waiter.request = None
            request, stop = waiter.request, Stop.BLOCKED
            if request is None and not is_exact(kind):
                tries.append(self._wake(waiter, name[1]))
            elif request is None and tried is not None:
                last, kept_back = tried, kept_back + 1
            elif request is None:
                for each in [*held, waiter]:
                    each.request, last = None, self._wake(each, name[1], last)
                    tries.append(last)
                held, kept_back = [], kept_back + 1
            elif last is not None:
                held.append(waiter)
                kept_back += 1
            elif not self.participant.asked.is_last(*waiter.origin, waiter.sequence, request.attempt):
                served.append(waiter)  # its node has sent a later attempt, or its client is gone
                continue
            else:
                stop = try_parked(waiter, request)
                if stop is not Stop.BLOCKED:
                    (served if stop is Stop.NONE else dismissed).append(waiter)
            if stop is Stop.BLOCKED and kind != READERS and not is_exact(kind):
                break
        for waiter in served:
            self.remove(waiter)
        self.dismiss(dismissed)

    def _has_lease(self, waiter: Waiter) -> bool:
        return self.leases.now() < waiter.deadline and self.leases.is_fresh(waiter.node)

    def _has_something(self, name: Name, kind: str, kept_back: int) -> bool:
        """Whether a key may serve a queue. A consumer group also has to hear that its stream is gone."""
        try:
            value = self.participant.space.databases[name[0]].get(name[1])
        except Unreadable:
            return True  # the client's command gets the error
        if kind == LIST:
            return isinstance(value, List) and len(value) > kept_back
        if kind == SORTED_SET:
            return isinstance(value, SortedSet) and len(value) > kept_back
        return kind != READERS or isinstance(value, Stream)

    def _present(self, waiter: Waiter) -> list[Name]:
        databases = self.participant.space.databases
        return [name for name in waiter.names if databases[name[0]].stored(name[1]) is not None]

    def _wake(self, waiter: Waiter, key: bytes | None = None, ahead: Try | None = None) -> Try:
        self.send(waiter.node, WakeWaiter(self.participant.shard, *waiter.origin, key, ahead is not None))
        if waiter.tried is None:
            participant = self.participant
            tried = Try(waiter.number, self._count, participant.clock.last, participant.now_us, self._due)
            waiter.tried, tried.ahead, tried.key = tried, ahead, None if ahead is None else key
            self._woken[waiter.origin] = waiter
            for name in waiter.names:
                self._tries.setdefault(name, {})[waiter.tried] = None
                self._joint_tries.pop(name, None)
        return waiter.tried

    def _pass_on(self, waiter: Waiter) -> None:
        if waiter.queue != READERS:
            names = self._present(waiter) if is_exact(waiter.queue) else waiter.names
            self.participant.awaited.ready.update(dict.fromkeys(names))

    def _end_try(self, waiter: Waiter) -> None:
        tried, waiter.tried = waiter.tried, None
        if tried is not None:
            del self._woken[waiter.origin]
            tried.is_over = True
            self.ended.append(tried)
            for name in set(waiter.names):
                del self._tries[name][tried]
                if not self._tries[name]:
                    delete(self._tries, name)
                    self._joint_tries.pop(name, None)
