"""Divides a cross-shard request among the leaders, which run their own commands, and joins their replies again.

It serves pipelines and MULTI blocks whose commands each stay in one shard, and the commands that divide by key. Every
shard runs its commands in the same order of clients, so the transaction equals the requests one after the other. No
value travels except in a reply, and each shard logs the effects of its own commands.

Without WATCH such a transaction is *independent*: it takes no locks, and each shard runs its commands once.

Blocks behind WATCH share a group that locks its keys. Each shard checks all watches before it runs anything, and its
vote names those that have failed. A block is *postponed* if an earlier one of its group may write a key that it
watches: its watches are checked with the others, but its commands wait for a later group.
"""

from collections.abc import Mapping
from typing import Any, Final

from makoredis.base.levels import REPLY_LIMITS
from makoredis.base.record import wire_encode
from makoredis.data.slot_table import SlotTable
from makoredis.server.crossshard.member import Group, Member
from makoredis.server.execute.loop import exec_replies
from makoredis.server.execute.operations import RunPart, decode_voted
from makoredis.server.execute.wire import message_of
from makoredis.server.lookup.keys import Name, locks_on, names_of
from makoredis.server.lookup.reach import BETWEEN, BLOCKING, EXEC, KEYLESS, MESSAGE, MULTI, SELECT, UNWATCH
from makoredis.server.lookup.routes import Route
from makoredis.server.scripts.scripting import Scripting
from makoredis.server.sessions.caller import ADMITTED, Caller
from makoredis.server.sessions.request import NO_STOP, Request
from makoredis.server.state.reply_limit import STEP_BYTES_MIN
from makoredis.server.stats import lookups
from makoredis.txn.messages import Part, WatchedKey
from resp.replies import OK

_WITHOUT_KEYS: Final = KEYLESS | MESSAGE | SELECT | BETWEEN | UNWATCH
"""Commands of these kinds have no key. They go to the shard of the request's first key, so that published messages keep
their order."""
_KINDS: Final = _WITHOUT_KEYS | MULTI | EXEC | BLOCKING
_NOWHERE: Final = 0
"""In the list of each command's shard (`Member.places`), this marks MULTI and EXEC, which go to no shard."""
_DIVIDED: Final = -1
"""In the list of each command's shard (`Member.places`), this marks a command such as MSET whose keys are in several
shards. Each shard gets the part with its own keys."""
_WORDS_PER_KEY: Final = {"MGET": 1, "MSET": 2, "DEL": 1, "UNLINK": 1, "EXISTS": 1, "TOUCH": 1}
"""The commands that can be split by key, each with the number of arguments that belong to one key."""
_USING_TIME: Final = frozenset((
    *("SETEX", "PSETEX", "GETEX", "EXPIRE", "PEXPIRE", "EXPIREAT", "PEXPIREAT", "TTL", "PTTL", "RESTORE"),
    *("HSETEX", "HGETEX", "HEXPIRE", "HPEXPIRE", "HEXPIREAT", "HPEXPIREAT", "HTTL", "HPTTL", "OBJECT|IDLETIME"),
    *("MSETEX", "MAKO.LOAD", "INCREX", "XIDMPRECORD"),
    *("XADD", "XREADGROUP", "XCLAIM", "XAUTOCLAIM", "XPENDING", "XGROUP|CREATECONSUMER", "XINFO|CONSUMERS"),
))  # fmt: skip
"""The commands whose reply or effect depends on the clock even if no key expires, so that all shards must run them with
the transaction's agreed time. A SET with any option counts too, and is checked separately."""
_ERROR: Final = ord("-")


def divides(request: Request, table: SlotTable) -> bool:
    """Returns whether each shard can run its own part of a request, without values from the others: every command
    either has its keys in one shard, or can be split by key, as MSET can."""
    if request.kinds & ~_KINDS or len(request.names()) == 0 or request.routes[0].kind == BLOCKING:
        return False
    for at, route in enumerate(request.routes):
        if route.only_key or route.kind & (MULTI | EXEC | _WITHOUT_KEYS):
            continue
        argv, step = request.commands[at], _WORDS_PER_KEY.get(route.name, 0)
        if (not step or (len(argv) - 1) % step) and (keys := route.keys(argv)) and not table.shard_of_all(keys):
            return False
    return True


def place(member: Member, table: SlotTable) -> None:
    """Finds the shard of each command and each key of a cross-shard request, and stores them in `member`. The request
    must be one whose commands the shards can run separately (`divides`)."""
    request, names = member.request, member.names
    shards = [table.shard_of(name[1]) for name in names]
    places: list[int] = []
    taken = 0
    for at, route in enumerate(request.routes):
        argv = request.commands[at]
        if route.only_key:
            places.append(shards[taken])
            taken += 1
        elif route.kind & (MULTI | EXEC | _WITHOUT_KEYS):
            places.append(shards[0] if route.kind & _WITHOUT_KEYS else _NOWHERE)
        else:
            count = len(names_of(route, argv, request.context_at(at)[0]))
            own = set(shards[taken : taken + count]) or {shards[0]}
            places.append(_DIVIDED if len(own) > 1 else own.pop())
            taken += count
    divided: dict[int, list[Name]] = {}
    boxed: list[Any] = names  # so compiled code leaves each tuple as it is
    for at, name in enumerate(boxed):
        own_names = divided.get(shards[at])
        if own_names is None:
            divided[shards[at]] = [name]
        else:
            own_names.append(name)
    member.places, member.divided, member.table = places, divided, table


def is_independent_request(request: Request) -> bool:
    """Whether a request that is divided among the shards can commit without locks and votes. That is so if it watches
    no key, because then no shard has a condition to check."""
    return len(request.watches) == 0


def uses_time(group: Group) -> bool:
    """Whether a group commit has a command, such as EXPIRE or TTL, from which a client could tell that the shards have
    run their parts at different times."""
    for member in group.members:
        request = member.request
        for at, route in enumerate(request.routes):
            if route.name in _USING_TIME or (route.name == "SET" and len(request.commands[at]) > 3):
                return True
    return False


def _written_by(request: Request) -> list[Name]:
    """Returns the keys that the commands of a request may change."""
    names: list[Name] = []
    for at, route in enumerate(request.routes):
        if route.may_change:
            database, argv = request.context_at(at)[0], request.commands[at]
            names += [(database, argv[route.only_key])] if route.only_key else names_of(route, argv, database)
    return names


def _postponed_among(members: list[Member]) -> list[Member]:
    """Returns the requests of a group commit that must wait for a later group, because they WATCH a key that an earlier
    request in this group may change. The writes of postponed requests do not count."""
    written: set[Name] = set()
    postponed: list[Member] = []
    for member in members:
        if any((watch.db, watch.key) in written for watch in member.request.watches):
            postponed.append(member)
        else:
            written.update(_written_by(member.request))
    return postponed


class _Share:
    """The commands of a group commit that go to one shard, and later that shard's replies."""

    def __init__(self, database: int, protocol: int, caller: Caller) -> None:
        self.request = Request(0, database, protocol, caller)
        self.database = database
        self.protocol = protocol
        self.routes: list[Route] = []
        self.commands: list[list[bytes]] = []
        self.positions: list[int] = []
        """Each command's position among those of all shards, so that keyspace notifications can be delivered in the
        order of the commands (`RunPart`)."""
        self.clients: dict[int, tuple[str, bytes]] = {}
        """For each command that may be slow, its client's address and name, for the slow log (`RunPart`)."""
        self.reply_limits: dict[int, int] = {}
        """For each client's request, the limit on the bytes of its replies from this shard, by the position of its
        first command here (`RunPart`)."""
        self.least = 0
        """How many of these commands belong to the group's first command or MULTI block. The shard runs those however
        long their replies are, so that a read always makes progress."""
        self.replies: list[bytes] = []
        self.nanos: list[int] = []
        self.taken = 0

    def add(self, route: Route, argv: list[bytes], database: int, protocol: int) -> None:
        if database != self.database or protocol != self.protocol:
            self.database, self.protocol = database, protocol
            self.request.switch_at(len(self.routes), database, protocol)
        self.routes.append(route)
        self.commands.append(argv)


class Division:
    """The commands of a group commit or a single cross-shard request, divided among the shards. It also joins the
    shards' replies again."""

    def __init__(self, group: Group, *, is_notifying: bool) -> None:
        """
        Args:
            is_notifying: whether the commands' keyspace notifications have to be put in order afterwards.
        """
        self.group = group
        self._is_notifying = is_notifying and not group.is_read_only
        self._position = 0
        self._results: Mapping[int, bytes] | None = None
        """The shards' results that `take_votes` has decoded last, so that it does not decode them twice."""
        first = group.members[0].request
        self._divided = group.divided()
        caller = ADMITTED if group.is_shared else first.caller
        self._shares = {shard: _Share(first.database, first.protocol, caller) for shard in self._divided}
        self._awaited: set[Name] = set()
        self.changed: set[WatchedKey] = set()
        """The watched keys that the shards' votes have reported as changed."""
        self.postponed = [] if is_independent_request(first) else _postponed_among(group.members)
        """The requests that WATCH a key which an earlier request of this group commit may write. They have to leave the
        group before it commits, and run in a later one."""
        left_out = set(self.postponed)
        for member in group.members:
            if member not in left_out:
                self._add(member, first.step_end(0) if member.request is first else 0)

    def _add(self, member: Member, least: int) -> None:
        request, shares = member.request, self._shares
        database, protocol = request.database, request.protocol
        bytes_max = request.reply_bytes_max
        if bytes_max and self.group.is_read_only:  # a read that needs more of one shard runs again in a workspace
            bytes_max = max(bytes_max // len(member.divided), STEP_BYTES_MIN)
        for shard in member.divided:
            shares[shard].reply_limits[len(shares[shard].routes)] = bytes_max
        for at, shard in enumerate(member.places):
            route, argv = request.routes[at], request.commands[at]
            if request.switches is not None:
                database, protocol = request.context_at(at)
            if shard > 0:
                self._give(member, shares[shard], route, argv, database, protocol)
            elif shard == _DIVIDED:
                for each, own in self._pieces(route, argv, database):
                    self._give(member, shares[each], route, own, database, protocol)
            if at + 1 == least:
                for share in shares.values():
                    share.least = len(share.routes)

    def _give(
        self, member: Member, share: _Share, route: Route, argv: list[bytes], database: int, protocol: int
    ) -> None:
        if "fast" not in route.row.flags:
            share.clients[len(share.routes)] = member.session.address, member.session.name
        share.add(route, argv, database, protocol)
        if self._is_notifying:
            self._position += 1
            share.positions.append(self._position)

    def _is_split_by_key(self, route: Route) -> bool:
        """Whether a command such as MSET is split into one command per key, so that its notifications can be put in
        order."""
        return self._is_notifying and route.name != "MGET"

    def _pieces(self, route: Route, argv: list[bytes], database: int) -> list[tuple[int, list[bytes]]]:
        """Splits a command such as MSET by shard. Returns the resulting commands, each with its shard."""
        step, owners, words = _WORDS_PER_KEY[route.name], self.group.owners, dict[int, list[bytes]]()
        if self._is_split_by_key(route):
            return [(owners[database, argv[at]], [argv[0], *argv[at : at + step]]) for at in range(1, len(argv), step)]
        for first in range(1, len(argv), step):
            own = words.setdefault(owners[database, argv[first]], [argv[0]])
            own += argv[first : first + step]
        return list(words.items())

    def parts(self, scripting: Scripting, now_ms: int, *, is_independent: bool) -> dict[int, Part]:
        """Returns, by shard, the part of the transaction that its leader is sent."""
        group, parts = self.group, dict[int, Part]()
        after_ts, watches = group.after_ts(), group.watches()
        for shard, share in self._shares.items():
            share.request.set_commands(share.routes, share.commands)
            least = share.least if group.is_read_only else len(share.routes)
            batch = message_of(scripting, [share.request])
            watched = watches.get(shard, [])
            reported = watched if group.is_shared else []  # a refusal would fail all members
            rooms = share.reply_limits if scripting.node.levels.active >= REPLY_LIMITS else None
            part = RunPart(batch, now_ms, least, False, share.positions, share.clients, reported, rooms)
            operation = wire_encode(part)
            names = self._divided[shard] if group.is_shared else list(dict.fromkeys(self._divided[shard]))
            if is_independent:
                parts[shard] = Part(operation, [], [], after_ts, False, names)
            else:
                locks = locks_on(names, is_exclusive=not group.is_read_only)
                parts[shard] = Part(operation, locks, [] if group.is_shared else watched, after_ts)
        return parts

    def take_votes(self, results: Mapping[int, bytes]) -> bool:
        """Decodes each shard's results: its replies, and the watched keys that have changed. Returns False if a shard
        refuses writes, as with a full disk, or has met an internal error."""
        if results is self._results:
            return True
        self._awaited = set()
        for shard, encoded in results.items():
            voted, share = decode_voted(encoded), self._shares[shard]
            if voted.is_refused:
                return False
            share.replies, share.nanos = voted.replies, voted.nanos
            self._awaited.update(voted.awaited)
            self.changed.update(voted.changed)
        self._results = results
        return True

    def overtakers(self) -> list[Member]:
        """Returns the pipelines that could overtake a blocked client, such as one in BLPOP. Redis would serve that
        client right after the command that wakes it, before the rest of the pipeline.

        The woken client may push to any key. So a pipeline counts if any command or MULTI block before its last has
        used a key on which a client is blocked.
        """
        return [member for member in self.group.members if self._awaited and self._wakes_early(member.request)]

    def _wakes_early(self, request: Request) -> bool:
        last = 0
        while request.step_end(last) < len(request.routes):
            last = request.step_end(last)
        earlier = [names_of(request.routes[at], request.commands[at], request.context_at(at)[0]) for at in range(last)]
        return any(not self._awaited.isdisjoint(names) for names in earlier)

    def answer(self) -> None:
        """Gives each request its replies, put together from those of the shards. If a shard has cut a read short
        because the replies grew too long, the request ends before the first command or MULTI block that lacks a
        reply."""
        for member in self.group.members:
            self._answer(member)

    def _answer(self, member: Member) -> None:
        request, nanos, steps, elements = member.request, list[int](), list[bytes](), list[bytes]()
        request.set_result(b"", 0, nanos, NO_STOP)
        is_in_block = is_cut = False
        count = 0
        for at, shard in enumerate(member.places):
            if shard == _NOWHERE:
                reply, is_in_block = b"" if not is_in_block else exec_replies(elements), not is_in_block
                nanos.append(0)
                if is_in_block:
                    elements = []
                    continue
            else:
                reply = self._take(self._shares[shard], nanos) if shard > 0 else self._join(request, at, nanos)
                is_cut = is_cut or not reply
                if not is_cut and reply[0] == _ERROR:
                    request.own_notes().failed.append(at)
                    request.own_notes().errors.append(reply[1:33].decode("latin-1").rstrip())
            if is_in_block:
                elements.append(reply)
            elif not is_cut:
                steps.append(reply)
                count = at + 1
        if self._awaited and not self._awaited.isdisjoint(member.names):
            request.own_notes().awaited.extend(self._awaited.intersection(member.names))
        request.set_replies(steps[0] if len(steps) == 1 else b"".join(steps), count)
        if member.session.request.then is not None:
            request.note_elements(elements)

    @staticmethod
    def _take(share: _Share, nanos: list[int]) -> bytes:
        """Returns a shard's next reply, or empty bytes if the shard stopped before that command."""
        at = share.taken
        share.taken += 1
        nanos.append(share.nanos[at] if at < len(share.replies) else 0)
        return share.replies[at] if at < len(share.replies) else b""

    def _join(self, request: Request, at: int, nanos: list[int]) -> bytes:
        """Joins the shards' replies to a command that was split by key into one reply."""
        route, argv, database = request.routes[at], request.commands[at], request.context_at(at)[0]
        owners = [self.group.owners[database, key] for key in argv[1 :: _WORDS_PER_KEY[route.name]]]
        times: list[int] = []
        shards = owners if self._is_split_by_key(route) else list(dict.fromkeys(owners))
        replies = [self._take(self._shares[shard], times) for shard in shards]
        nanos.append(lookups.total(times, route.counts_lookups))
        error = next((reply for reply in replies if reply[:1] == b"-"), None)
        if error is not None:
            return error
        if b"" in replies:
            return b""
        if route.name == "MSET":
            return OK.encoded
        if route.name != "MGET":
            return b":%d\r\n" % sum([int(reply[1:]) for reply in replies])
        values = {shard: iter(_elements(reply)) for shard, reply in zip(shards, replies)}
        return b"*%d\r\n%b" % (len(owners), b"".join([next(values[shard]) for shard in owners]))


def _elements(array: bytes) -> list[bytes]:
    """The encoded elements of an array of strings and nulls."""
    elements: list[bytes] = []
    at = array.index(b"\n") + 1
    while at < len(array):
        end = array.index(b"\n", at) + 1
        if array[at] == ord("$") and array[at + 1] != ord("-"):
            end += int(array[at + 1 : end]) + 2
        elements.append(array[at:end])
        at = end
    return elements
