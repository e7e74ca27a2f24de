"""Requests for the leader of the metadata group: function libraries, index definitions, and MAKO's subcommands."""

from collections.abc import Callable
from functools import partial

from makoredis.base.ids import ShardId
from makoredis.base.record import wire_encode
from makoredis.cluster.log.log_owner import nothing
from makoredis.cluster.topology.shard_set import METADATA
from makoredis.data.effects import Effect
from makoredis.server.execute.operations import Administer, Log, RunOnDefinitions
from makoredis.server.execute.wire import message_of
from makoredis.server.lookup.keys import MESSAGE_KEY, lock_on_all, locks_on
from makoredis.server.request.in_flight import Requests
from makoredis.server.scripts.scripting import Scripting
from makoredis.server.sessions.session import Session
from makoredis.server.settings.propagation import Propagation
from makoredis.txn.messages import Part
from makoredis.txn.shard.output import Reply
from resp.encode import encode
from resp.replies import Error


class Metadata:
    """Those of this node's clients."""

    def __init__(self, scripting: Scripting, requests: Requests, propagation: Propagation) -> None:
        self.scripting = scripting
        self.requests = requests
        self.propagation = propagation
        self.node = scripting.node

    def run(self, session: Session) -> None:
        """Runs a request that is about nothing but definitions. It ends when all leaders enforce its changes."""

        def answered(reply: Reply) -> None:
            request = session.request
            request.take_encoded(reply.results)
            is_refused = len(request.routes) == 1 and request.replies.startswith(b"-")
            end = partial(self.requests.end, session)
            self._await_propagation(session, end, reply, is_change=request.is_write and not is_refused)

        operation = RunOnDefinitions(message_of(self.scripting, [session.request]), self.node.shards.node)
        part = Part(wire_encode(operation), lock_on_all(is_exclusive=True))
        self.requests.ask(session, METADATA, part, answered, nothing)

    def follows_up(self, session: Session) -> bool:
        """Logs what a request's own transaction could not. Returns whether there is anything; it ends again then."""
        notes, end = session.request.own_notes(), partial(self.requests.end, session)
        if notes.notices:
            locks = locks_on([(0, MESSAGE_KEY)], is_exclusive=True)
            part = Part(wire_encode(Log([], notes.notices)), locks, after_ts=session.seen_ts)

            def logged(reply: Reply) -> None:
                notes.notices.clear()
                end()

            self.requests.ask(session, self.node.shards.slots.shard_of(MESSAGE_KEY), part, logged, end)
            return True
        changes = notes.definitions[:]
        notes.definitions.clear()
        if changes:
            self.define(session, changes, notes.definitions_ts, notes.dictionaries, end)
        return bool(changes)

    def define(
        self,
        session: Session,
        changes: list[Effect],
        seen_ts: int,
        dictionaries: dict[bytes, bytes],
        then: Callable[[], None],
    ) -> None:
        """Commits changes of definitions that a transaction on keys has made, if there are any, and goes on."""
        if not changes:
            then()
            return

        def logged(reply: Reply) -> None:
            if reply.results:
                session.request.fail(reply.results)
                self.requests.end(session)
            else:
                self._await_propagation(session, then, reply, is_change=True)

        part = Part(wire_encode(Log(changes, [], seen_ts, dictionaries)), lock_on_all(is_exclusive=True))
        self.requests.ask(session, METADATA, part, logged, nothing, follows_commit=True)

    def _await_propagation(self, session: Session, then: Callable[[], None], reply: Reply, *, is_change: bool) -> None:
        def enforced(error: Error | None) -> None:
            if session.closed_reason is not None:
                return
            if error is None:
                then()
            else:
                session.request.fail(encode(error, session.protocol))
                self.requests.end(session)

        self.propagation.wait(enforced, ts=reply.ts, needs_all=is_change)

    def administer(
        self,
        session: Session,
        group: ShardId,
        argv: list[bytes],
        *,
        is_change: bool,
        then: Callable[[], None] | None = None,
        again: Callable[[], None] | None = None,
        is_final: Callable[[bytes], bool] | None = None,
    ) -> None:
        """Has the leader of a group run a MAKO subcommand. Its reply follows, or `then` unless it is an error.

        Args:
            again: called if the group is removed first; by default the metadata group's leader is asked.
            is_final: whether a reply goes to the client in spite of `then`.
        """

        def answered(reply: Reply) -> None:
            results = reply.results
            if then is None or results.startswith(b"-") or (is_final is not None and is_final(results)):
                self.requests.clients.reply(session, results)
            else:
                then()

        locks = locks_on([(0, MESSAGE_KEY)], is_exclusive=is_change) if group == METADATA else []
        part = Part(wire_encode(Administer(session.protocol, argv)), locks)
        fall_back = partial(self.administer, session, METADATA, argv, is_change=is_change, then=then)
        self.requests.ask(session, group, part, answered, fall_back if again is None else again)
