"""Scripts where their keys are.

If all keys that a script names are in one shard, its leader runs it on the shard's state, as it runs any command: no
value has to travel. The script may use more keys than it names, as long as they are there too and nobody has locked
them. As soon as it wants others, its run is void, and the other shards lend it their keys (`crossshard.home_last`). It
runs on its client's node if its caller matters: when it calls what its user may not, and for clients that are told of
changes to what they have read.

It is first tried in a batch (`leader`), within narrower bounds. Outside a batch it waits at the leader for a lock that
it meets, up to a limit (`Participant.submit`).
"""

from collections.abc import Sequence
from typing import Final

from makoredis.commands.lua.run import RunEnded
from makoredis.commands.table import CommandRow
from makoredis.data.access import Access
from makoredis.server.execute import limits
from makoredis.server.lookup.keys import Name, names_of
from makoredis.server.lookup.reach import BLOCKING, MESSAGE, PLAIN, SCRIPT
from makoredis.server.lookup.routes import Route
from makoredis.server.scripts.scripting import Limits, Scripting
from makoredis.server.sessions.request import Request
from makoredis.txn.shard.participant import Participant
from makoredis.txn.shard.pending import NO_SHARDS

BY_SHA1: Final = {"EVALSHA": "EVAL", "EVALSHA_RO": "EVAL_RO"}
"""And the commands that take the text instead."""
_WITHOUT_CALLER: Final = frozenset(("ECHO", "PING", "SELECT", "TIME"))
"""Commands that are not on keys, and do the same for everybody."""
FEW_NAMES: Final = 8
"""To compare a key with so many is quicker than to make a set of them."""
CALLS_PER_LOOK: Final = 4
"""The clock is read before one in so many commands of a script."""


class Bounds(Limits):
    """What the commands of one transaction may use beside the keys that they name."""

    def __init__(self, scripting: Scripting, participant: Participant, access: Access, *, is_shared: bool) -> None:
        """
        Args:
            access: to the state of that leader's shard.
            is_shared: whether it is one of several clients. Then a script must not take long, or see what
                depends on other shards: all would wait for it.
        """
        super().__init__(is_shared=is_shared)
        self.scripting = scripting
        self.participant = participant
        self.access = access
        self.names: set[Name] = set()
        """What was used, or may be: nobody else has locked these keys."""
        self.added: list[Name] = []
        """The keys that were used without being named."""
        self.locked: list[Name] = []
        """The key whose lock has ended a run."""
        self.is_elsewhere = False
        """Whether a key of another shard has."""
        self.awaited_shards: frozenset[int] | None = NO_SHARDS
        """Where it is shared, the shards that all its clients wait for anyway; None: it has a single client."""
        self._request: Request | None = None
        self._few: list[Name] = []
        """The keys that it names, unless they are in `names`."""
        self._is_clear = False
        """Whether any key may be used. Then `added` has all that were, named or not."""
        self._calls = 0
        self._are_crossed = False
        self._has_scripts = False
        self._latest = 0.0
        """Where it is shared, until when the present scripts may run; monotonic seconds."""
        self._libraries = access.space.libraries

    def begin(self, request: Request) -> None:
        """Commands of a request are run that have to keep to them. `end` has to follow."""
        has_scripts = request.kinds & SCRIPT != 0
        self._is_clear = self.is_shared and self.participant.in_place.is_clear()
        if request is not self._request and not self._is_clear:
            self._request = request
            self._few = request.names()
            if len(self._few) > FEW_NAMES:
                self.names.update(self._few)
                self._few = []
        self._are_crossed, self._has_scripts, self._calls, self.is_elsewhere = False, has_scripts, 0, False
        self.access.unnamed = set()
        if has_scripts:
            scripting, space = self.scripting, self.access.space
            space.scripting, space.libraries = scripting.engine, scripting.node.definitions().libraries
            scripting.bounds = self
            scripting.hold()
            self._latest = scripting.node.now() + limits.PIPELINE_SECONDS_MAX

    def end(self, *, is_void: bool = False) -> bool:
        """Returns whether what was run counts: it has kept to them, and is not void. Then its scripts are heard."""
        unnamed, self.access.unnamed = self.access.unnamed, None
        counts = not is_void and not self._are_crossed and (not unnamed or all(map(self._is_here, unnamed)))
        if self._has_scripts:
            scripting = self.scripting
            scripting.let_go(is_void=not counts)
            scripting.bounds = None
            self.access.space.libraries = self._libraries
        return counts

    def check(self, row: CommandRow, argv: Sequence[bytes]) -> None:
        """A script calls a command. Raises: RunEnded if it is not to be had here."""
        self._count_call()
        route = self.scripting.routes.by_name[row.name]
        if route.kind in (PLAIN, BLOCKING):
            access = self.access
            if route.only_key and self._is_here((access.number, argv[route.only_key])):
                return
            for name in names_of(route, argv, access.number):
                if not self._is_here(name):
                    self._cross()
            return
        if not runs_anywhere(route):
            self._cross()

    def admits_at_once(self, key: bytes) -> bool:
        if not self._is_clear:
            return False
        self._count_call()
        self.added.append((self.access.number, key))
        return True

    def _count_call(self) -> None:
        self._calls += 1
        if self._calls % CALLS_PER_LOOK == 1:
            self.check_time()

    def check_time(self) -> None:
        """Raises: RunEnded if others have waited long enough."""
        if self.is_shared and self.scripting.node.now() > self._latest:
            self._cross()

    def _cross(self) -> None:
        self._are_crossed = True
        raise RunEnded("ERR it is run once more elsewhere")  # nobody gets to see this

    def _is_known(self, number: int, key: bytes) -> bool:
        for name in self._few:
            if name[1] == key and name[0] == number:
                return True
        return (number, key) in self.names

    def _is_here(self, name: Name) -> bool:
        if self._is_clear:
            self.added.append(name)
            return True
        if self._is_known(name[0], name[1]):
            return True
        in_place = self.participant.in_place
        if not in_place.is_free([name], is_exclusive=True):
            self.locked = in_place.locked([name], is_exclusive=True)
            table = self.access.space.slot_table
            self.is_elsewhere = table is not None and table.shard_of(name[1]) != self.participant.shard
            return False
        allowed = self.awaited_shards
        if self.is_shared and allowed is not None and not in_place.awaited_shards([name]).get(name, allowed) <= allowed:
            return False
        if not self.is_shared and self.participant.is_synchronous:
            return False  # it would have to stay locked until it is durable
        self.names.add(name)
        self.added.append(name)
        return True


def runs_anywhere(route: Route) -> bool:
    """Whether a script may call a command without its client's node, if it has the keys that the command names."""
    return route.kind in (PLAIN, BLOCKING, MESSAGE) or route.name in _WITHOUT_CALLER
