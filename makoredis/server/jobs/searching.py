"""Questions to indexes over all shards: each finds what it has, at one moment for all, and one node shows it.

Definitions of indexes are part of the group that every node has; the shards are told them with each question.
"""

from functools import partial

from makoredis.base.errors import ClientError
from makoredis.base.record import record, wire_encode
from makoredis.cluster.node import Node
from makoredis.commands.search.definitions import options_of_drop, what_to_drop
from makoredis.commands.search.engine import engine_of
from makoredis.commands.search.questions import QUESTIONS, Asker, index_asked, with_dialect
from makoredis.data.effects import DeleteDefinition
from makoredis.search.catalog import index_entry
from makoredis.search.definition import Definition
from makoredis.server.clock import TurnClock
from makoredis.server.config.config import Config
from makoredis.server.jobs.jobs import Jobs
from makoredis.server.jobs.operations import Answered, Ask, Run, decode_answered
from makoredis.server.jobs.snapshot_reads import SnapshotReads
from makoredis.server.net.session import Session
from makoredis.server.request.handlers import Handlers
from makoredis.server.request.in_flight import Requests
from makoredis.server.request.keys import lock_on_all
from makoredis.server.routes import Route
from makoredis.txn.commit.coordinator import Finished
from makoredis.txn.commit.messages import Part
from resp.encode import encode
from resp.replies import OK, Reply

HEARSAY_SECONDS = 0.3
"""After so long a node has heard of an index that another one has made."""


@record
class Unknown:
    """A question to an index that this node has not heard of. It may have been made through another one just now."""

    session: Session
    route: Route
    argv: list[bytes]
    until: float


class Searching:
    """Runs the commands of search for this node's clients."""

    def __init__(
        self,
        node: Node,
        config: Config,
        clock: TurnClock,
        handlers: Handlers,
        requests: Requests,
        snapshot: SnapshotReads,
        jobs: Jobs,
    ) -> None:
        self.node = node
        self.config = config
        self.clock = clock
        self.handlers = handlers
        self.requests = requests
        self.snapshot = snapshot
        self.jobs = jobs
        self.stats = handlers.stats
        self.shards = node.shards
        self.unknown: list[Unknown] = []

    def drop(self, session: Session, route: Route, argv: list[bytes]) -> None:
        """Runs FT.DROPINDEX or FT.DROP: if documents are meant, too, each shard deletes its own first."""
        catalog, name, options = self.node.definitions().catalog, argv[1], argv[2:]
        try:
            if route.name == "FT.DROP":
                options = options_of_drop(catalog, name, options)
            definition, has_documents = what_to_drop(catalog, name, options)
        except ClientError as error:
            session.answer(self.stats.error_reply(error))
            return

        def forget(result: Finished | None = None) -> None:
            answer = partial(self._reply, session, route, argv, OK, 0)
            self.jobs.define(session, [DeleteDefinition(index_entry(definition.name))], answer)

        def clear() -> None:
            command = [b"MAKO", b"CLEAR", wire_encode(definition)]
            run = wire_encode(Run(session.protocol, [(0, command)], is_read_only=False, is_on_all_keys=True))
            part = Part(run, lock_on_all(is_exclusive=True), after_ts=session.seen_ts)
            parts = {int(shard): part for shard in self.shards.slots.shards}
            self.requests.coordinate(session, parts, forget, clear, is_read_only=False)

        if has_documents:
            clear()
        else:
            forget()

    def read_cursor(self, session: Session, route: Route, argv: list[bytes]) -> None:
        """Runs FT.CURSOR: cursors are where they were opened."""
        session.answer(self.handlers.invoke(self.handlers.begin(session), route, argv))

    def look_again(self) -> None:
        """A heartbeat has passed: perhaps this node has heard of the indexes that it was asked about."""
        unknown, self.unknown = self.unknown, []
        for each in unknown:
            if each.session.closed_reason is None:
                self.start(each.session, each.route, each.argv, each.until)

    def start(self, session: Session, route: Route, argv: list[bytes], until: float | None = None) -> None:
        """Runs one of `QUESTIONS`; the reply follows.

        Args:
            until: when to give up looking for the index.
        """
        node, now = self.node, self.node.now()
        try:
            definition = index_asked(route.name, node.definitions().catalog, argv[1])
        except ClientError as error:
            until = now + HEARSAY_SECONDS if until is None else until
            if node.metadata.is_leader or now >= until:
                self._reply(session, route, argv, self.stats.error_reply(error), 0)
            else:
                self.requests.hold_up(session)
                self.unknown.append(Unknown(session, route, argv, until))
            return
        words = with_dialect(route.name, argv[2:], self.config.data.search_dialect)
        self._ask(session, route, [*argv[:2], *words], definition)

    def _ask(self, session: Session, route: Route, argv: list[bytes], definition: Definition) -> None:
        operation = Ask(definition, route.name, argv[2:])
        if self.snapshot.may_read(session) and self.snapshot.has_all():
            self._show(session, route, argv, definition, self.snapshot.ask(operation))
            return
        part = Part(wire_encode(operation), lock_on_all(is_exclusive=False), after_ts=session.seen_ts)

        def finished(result: Finished) -> None:
            answers = [decode_answered(result.results[shard]) for shard in sorted(result.results)]
            self._show(session, route, argv, definition, answers)

        parts = {int(shard): part for shard in self.shards.slots.shards}
        again = partial(self._ask, session, route, argv, definition)
        self.requests.coordinate(session, parts, finished, again, is_read_only=True)

    def _show(
        self,
        session: Session,
        route: Route,
        argv: list[bytes],
        definition: Definition,
        answers: list[Answered],
    ) -> None:
        question = QUESTIONS[route.name]
        reply: Reply
        try:
            for answer in answers:
                if answer.error:
                    raise ClientError(answer.error)
            found = [question.decode(answer.found) for answer in answers]
            asker = Asker(session.protocol, self.clock.now_ms, engine_of(self.node.definitions()).kept)
            reply = question.show(definition, argv[2:], found, asker)
        except ClientError as error:
            reply = self.stats.error_reply(error)
        self._reply(session, route, argv, reply, max(answer.micros for answer in answers))

    def _reply(self, session: Session, route: Route, argv: list[bytes], reply: Reply, micros: int) -> None:
        encoded = encode(reply, session.protocol)
        self.requests.accounts.answered(session, route, argv, encoded, micros)
        self.requests.reply(session, encoded)
