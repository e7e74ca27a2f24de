"""Scripts where their keys are.

If all keys that a script names are in one shard, its leader runs it on the shard's state, as it runs any command: no
value has to travel. The script may use more keys than it names, as long as they are there too and nobody has locked
them. As soon as it wants others, its run is void, and it runs on its client's node with the values of all keys
(`scratch`). That is also where it runs from the start if its caller matters: for users who may not do everything, and
clients that are told of changes to what they have read.
"""

from collections.abc import Iterable, Iterator, Sequence
from contextlib import contextmanager
from typing import TYPE_CHECKING

from makoredis.base.ids import ShardId
from makoredis.base.record import changed
from makoredis.commands.lua.run import RunEnded
from makoredis.commands.table import CommandRow
from makoredis.data.access import Access
from makoredis.server.shards.keys import Name, Reach, names_of
from makoredis.server.shards.operations import Command, Run

if TYPE_CHECKING:
    from makoredis.server.server import Server
    from makoredis.server.shards.job import Job
    from makoredis.server.shards.router import Router

_TEXTS = {b"EVALSHA": b"EVAL", b"EVALSHA_RO": b"EVAL_RO"}
_WITHOUT_CALLER = frozenset(("ECHO", "PING", "SELECT", "TIME"))
"""Commands that are not on keys, and do the same for everybody."""


class Bounds:
    """What scripts of one transaction may use."""

    def __init__(self, server: "Server", access: Access, commands: Iterable[Command]) -> None:
        """
        Args:
            access: to the state of the shard.
            commands: the transaction. What they name is locked.
        """
        assert server.router is not None
        self.router = server.router
        self.access = access
        self.participant = self.router.shards.leader_on(access.space)
        self.names: set[Name] = set()
        """What was used, or may be."""
        for number, words in commands:
            self.names.update(names_of(server.routes.find(words), words, number, len(access.space.databases)))
        self.are_crossed = False
        self._owners = access.space.slot_table or self.router.slots.table

    @contextmanager
    def kept(self) -> Iterator[None]:
        """Scripts that run meanwhile keep to them. What they say is heard if they did."""
        server = self.router.server
        self.access.space.scripting = server.node.host.space.scripting
        scripting, dispatcher, caller = server.scripting, server.dispatcher, server.dispatcher.session
        scripting.bounds, dispatcher.session = self, scripting.nobody
        scripting.hold()
        try:
            yield
        finally:
            scripting.let_go(is_void=self.are_crossed)
            scripting.bounds, dispatcher.session = None, caller

    def check(self, row: CommandRow, argv: Sequence[bytes]) -> None:
        """A script calls a command. Raises: RunEnded if it is not to be had here."""
        route = self.router.server.routes.by_name[row.name]
        reach = self.router.reaches[row.name]
        if reach is Reach.NAMED:
            databases = len(self.access.space.databases)
            is_here = all(map(self._is_here, names_of(route, list(argv), self.access.number, databases)))
        else:
            is_here = reach is Reach.ELSEWHERE and (row.group == "pubsub" or row.name in _WITHOUT_CALLER)
        if not is_here:
            self.are_crossed = True
            raise RunEnded("ERR it is run once more elsewhere")  # nobody gets to see this

    def _is_here(self, name: Name) -> bool:
        if name in self.names:
            return True
        is_ours = self._owners.shard_of(name[1]) == self.participant.shard
        if not is_ours or not self.participant.in_place.is_free([name], is_exclusive=True):
            return False
        self.names.add(name)
        return True


def for_leader(router: "Router", job: "Job", shard: ShardId) -> Run | None:
    """What a shard's leader is asked for a job whose named keys are all there; None: it had better run on this node."""
    server, session = router.server, job.session
    if not job.names or job.runs > 1 or session.is_restricted() or session.tracking is not None:
        return None
    leader, _ = router.shards.leaders.of(shard)
    transport = server.node.transport
    if leader != router.shards.node and (transport is None or leader not in transport.callers.take_pieces):
        return None
    commands: list[Command] = []
    for number, argv in job.run.commands:
        route = server.routes.find(argv)
        if route.runs_scripts:
            if route.name.startswith("FCALL"):
                return None  # whoever leads by then may not have heard of a library yet
            argv = _with_text(server, argv)
        elif route.row.group != "pubsub" and router.reaches[route.name] is not Reach.NAMED:
            return None
        commands.append((number, argv))
    return changed(job.run, commands=commands, has_scripts=True)


def _with_text(server: "Server", argv: list[bytes]) -> list[bytes]:
    """EVALSHA as EVAL: whoever leads need not know the script."""
    name = _TEXTS.get(argv[0].upper())
    script = None if name is None else server.scripting.engine.scripts.find(argv[1])
    return argv if name is None or script is None else [name, script.body, *argv[2:]]
