"""The commands of a request, with the database, protocol and caller of each, and the keys that they name."""

from bisect import bisect_right
from typing import Final

from makoredis.data.slot_table import SlotTable
from makoredis.server.lookup.keys import MESSAGE_KEY, Name, names_of
from makoredis.server.lookup.reach import EXEC, MESSAGE, MULTI
from makoredis.server.lookup.routes import Route
from makoredis.server.sessions.caller import Caller
from makoredis.txn.messages import WatchedKey

NO_COMMANDS: Final[list[list[bytes]]] = []
NO_ROUTES: Final[list[Route]] = []
NO_WATCHES: Final[list[WatchedKey]] = []
"""These are shared, and never changed."""


class Steps:
    """A step is a command, or MULTI … EXEC. It runs whole or not at all.

    Invariant: `kinds` has the kinds of all `routes`.
    """

    def __init__(self, database: int, protocol: int, caller: Caller) -> None:
        self.database = database
        self.protocol = protocol
        self.caller = caller
        self.clear()

    def clear(self) -> None:
        """Declares the fields that last for one request, and so forgets the commands."""
        self.logins: dict[int, Caller] | None = None
        """For a block with AUTH or HELLO, this has the caller from each position on. It never leaves its node."""
        self.commands = NO_COMMANDS
        self.routes = NO_ROUTES
        """By command. Empty at a leader that does not know all of them."""
        self.kinds = 0
        """The kinds of all its commands."""
        self.is_write = False
        self.watches = NO_WATCHES
        """Keys that must be unchanged for its first EXEC to run."""
        self.switches: dict[int, tuple[int, int]] | None = None
        """By position, the database and protocol from there on."""
        self._sorted_switches: tuple[dict[int, tuple[int, int]], list[int]] | None = None
        """This has the `switches` that `context_at` has last seen, and their positions."""
        self._names: list[Name] | None = None

    def set_commands(self, routes: list[Route], commands: list[list[bytes]]) -> None:
        kinds, is_write = 0, False
        for route in routes:
            kinds |= route.kind
            is_write = is_write or route.may_change
        self.routes, self.commands, self.kinds, self.is_write, self._names = routes, commands, kinds, is_write, None

    def set_context(self, database: int, protocol: int, caller: Caller) -> None:
        self.database, self.protocol, self.caller = database, protocol, caller

    def set_switches(self, switches: dict[int, tuple[int, int]], logins: dict[int, Caller] | None = None) -> None:
        self.switches, self.logins = switches, logins

    def switch_at(self, position: int, database: int, protocol: int) -> None:
        """Gives the commands from a position on another database and protocol."""
        switches = self.switches or {}
        switches[position] = (database, protocol)
        self.switches, self._sorted_switches = switches, None

    def set_watches(self, watches: list[WatchedKey]) -> None:
        """Makes its first EXEC depend on these keys, which count among its names from now on."""
        self.watches, self._names = watches, None

    def require_leader(self) -> None:
        """Has its reads run like writes, so that no snapshot answers them."""
        self.is_write = True

    def note_no_write(self) -> None:
        """Notes that it changes no key, whatever its commands' flags say."""
        self.is_write = False

    def caller_at(self, position: int) -> Caller:
        """Returns the caller of a command."""
        logins = self.logins
        return self.caller if logins is None else logins[max([at for at in logins if at <= position])]

    def names(self) -> list[Name]:
        """All keys that the commands name, and the watched ones. The list must not be changed."""
        names = self._names
        if names is not None:
            return names
        names, database, switches, commands = [], self.database, self.switches, self.commands
        for at, route in enumerate(self.routes):
            if switches is not None and at in switches:
                database = switches[at][0]
            if route.only_key:
                names.append((database, commands[at][route.only_key]))
            elif route.kind != MULTI and route.kind != EXEC:
                names += names_of(route, commands[at], database)
        for watch in self.watches:
            names.append((watch.db, watch.key))
        if not names and self.kinds & MESSAGE:
            names.append((self.database, MESSAGE_KEY))
        self._names = names
        return names

    def shard_in(self, table: SlotTable) -> int:
        """The shard of all its keys; 0 if they are in several, or there are none."""
        shard = 0
        for _, key in self.names():
            own = table.shard_of(key)
            if shard and own != shard:
                return 0
            shard = own
        return shard

    def context_at(self, position: int) -> tuple[int, int]:
        """The database and the protocol of a command."""
        switches, known = self.switches, self._sorted_switches
        if switches is None:
            return self.database, self.protocol
        if known is None or known[0] is not switches:
            known = self._sorted_switches = (switches, sorted(switches))
        count = bisect_right(known[1], position)
        return switches[known[1][count - 1]] if count else (self.database, self.protocol)

    def step_end(self, at: int) -> int:
        """The position behind the step that begins at a command."""
        if self.routes[at].kind == MULTI:
            while not self.routes[at].kind & EXEC:
                at += 1
        return at + 1
