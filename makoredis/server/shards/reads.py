"""Plain reads of a shard that is led here, one of each client: answered at once if nothing is in their way.

That is what most requests are. Nothing is kept of them, so they need not be a series.
"""

from collections.abc import Iterable
from time import perf_counter
from typing import TYPE_CHECKING

from makoredis.base.errors import Fatal
from makoredis.base.ids import ShardId
from makoredis.server.equal_requests import may_join
from makoredis.server.request import ARGUMENTS_MANY
from makoredis.server.routes import Route
from makoredis.server.session import Session, Work
from makoredis.txn.participant import Participant
from resp.encode import encode

if TYPE_CHECKING:
    from makoredis.server.shards.direct import Direct


class Reads:
    """Answers them among what a turn has read."""

    def __init__(self, direct: "Direct") -> None:
        self.direct = direct
        self.server = direct.server
        self.routes = {word: route for word, route in direct.routes.items() if not route.is_write}

    def run(self, work: Iterable[Work]) -> list[Work]:
        """Returns what is left to be run."""
        left: list[Work] = []
        leaders: dict[int, Participant | None] = {0: None}
        table, started = self.direct.router.slots.table, perf_counter()
        for item in work:
            session, requests = item
            argv = requests[0]
            route = self.routes.get(argv[0]) if len(requests) == 1 and len(argv) <= ARGUMENTS_MANY else None
            if route is None or not route.row.accepts(len(argv)) or not may_join(session) or session.held:
                left.append(item)
                continue
            keys = route.row.keys(argv)
            shard = table.shard_of_all(keys)
            if shard not in leaders:
                leaders[shard] = self._leader_of(ShardId(shard))
            leader = leaders[shard]
            if leader is None or not leader.in_place.is_settled(session.database, keys):
                left.append(item)
            elif self._answer(session, leader, route, argv):
                ended = perf_counter()
                self.server.dispatcher.count(session, route, argv, ended - started)
                started = ended
            else:
                left.append(item)
        self.direct.done()
        return left

    def _leader_of(self, shard: ShardId) -> Participant | None:
        """None: it is not here, or keys may have left it."""
        leader = self.direct.serving(shard)
        return leader if leader is not None and self.direct.router.slots.is_right_about(shard, leader.space) else None

    def _answer(self, session: Session, leader: Participant, route: Route, argv: list[bytes]) -> bool:
        """False: nothing has happened."""
        access = self.direct.begin(leader, session.database, session.protocol, session)
        access.is_replica = bool(leader.locks)
        data, missed = b"", route.missed
        try:
            data = encode(route.answer(self.server, access, argv), session.protocol)
        except Fatal:
            raise
        except Exception:  # noqa: BLE001 - what goes wrong ends its session alone
            self.server.log_failed_together(route.name)
        if access.effects or not data:  # to delete what has expired is a transaction
            access.rollback()
            route.missed = missed
            return False
        session.last_command = argv
        if leader.clock.last > session.seen_ts:
            session.seen_ts = leader.clock.last
        session.out.append(data)
        session.want_flush()
        return True
