"""The fastest path: equal commands that are there at once, of one client's pipeline or of many clients, run together.

Most of what a small request costs is not the command but what is around it: looking up its route, checking whether
anything special is on, a transaction, a look at the clock, an encoded reply. A *series* is a number of requests of the
same command by plain clients; all that is done once for it, and it takes effect as one transaction. Commands that have
a handler for several requests (`makoredis.commands.registry.series`) are called once; those of others one after the
other.

What may be in a series:

* Requests of one session keep their order: all that it has sent in this turn is for one command, or the series is what
  comes next in its pipeline. Those of different sessions were sent at the same time, so any order among them is right.
* Nothing looks at single requests or their effects: nobody watches keys, waits for them or tracks them, no
  notifications, no MONITOR, no limit of SLOWLOG below a millisecond; uses of keys are not counted (LFU).
* Where there are other nodes, this one leads, and the session asks nothing elsewhere.

Where there are other nodes, what a session has in a series is one request as far as exactly-once is concerned: with one
number, one record of what was answered, and asked again as a whole (`ForwardKind.SERIES`), because it was one
transaction. A node that does not lead asks for it in that form at once, and then it need not be all one command,
but reads or writes.

Where there is only this node, pipelines of different commands are run too (`makoredis.server.pipelines`).

Whatever is not so, and every series that a handler declines, is left to `Dispatcher.run`, which is the rule that this
must not differ from.
"""

from collections.abc import Collection, Iterable, Sequence
from itertools import chain
from time import perf_counter
from typing import TYPE_CHECKING, Any, Final

from makoredis.base.errors import ClientError, Fatal
from makoredis.cluster.host import ShardHost
from makoredis.data.access import Access
from makoredis.server.equal_requests import SERIES_MIN, Series, SeriesReplies, by_command, request_of
from makoredis.server.pipelines import Pipelines
from makoredis.server.request import ForwardKind
from makoredis.server.routes import Route
from makoredis.server.session import Session, Work
from makoredis.txn.gate import Gate
from makoredis.txn.requests import JointAnswers
from resp.columns import NAME_ALONE_BYTES_MAX, split_columns
from resp.encode import encode_runs

if TYPE_CHECKING:
    from makoredis.server.server import Server

NAME_BYTES: Final = 13
"""At the start of a request, up to the end of a name of three letters: those of one series begin alike."""
CHUNK_REQUESTS_MAX: Final = 64
"""Of one session's, more run in portions: its replies are measured in between (`Reactor`)."""
CHUNK_BYTES_MIN: Final = 64
"""A shorter chunk is no series by itself."""
SLOW_SECONDS_MIN: Final = 0.001
"""A series is measured as a whole. With a lower threshold in `slowlog-log-slower-than` every request is looked at."""

Chunk = tuple[Session, bytes]
"""What a session has sent, from the start of a request on."""


class SeriesRunner:
    """Runs the series among what a turn has read."""

    def __init__(self, server: "Server") -> None:
        self.server = server
        self._writer: ShardHost | None = None
        """Whose entry the last chunks have all gone to (`awaits_more`)."""
        self.is_alone = server.node.shards is None and not server.node.is_replicated
        """Whether no other node has to know which request it was, so that a transaction may be of different ones."""
        self.routes = {
            word: route
            for word, route in server.routes.direct.items()
            if route.is_in_series or (self.is_alone and route.may_be_in_series)
        }
        self._pipelines = Pipelines(server, self.routes)

    def _are_about_data(self, work: Collection[Work]) -> bool:
        """Whether any is to run; PING or INFO alone must not keep the shard from falling silent."""
        about_data = self.server.routes.about_data
        return any(requests[0][0] in about_data for _, requests in work)

    def run(self, work: Collection[Work]) -> Iterable[Work]:
        """Executes the series in `work`. Returns what is left to be run."""
        node = self.server.node
        if node.shards is not None or sum([len(requests) for _, requests in work]) < SERIES_MIN or not self.is_calm():
            return work
        is_led_elsewhere = node.is_replicated and not node.serves(self._are_about_data(work))
        if is_led_elsewhere and node.settings.redirects:
            return work
        routes = self.routes
        by_name, left = by_command(work, routes)
        run = self.server.forwarding.joint.ask if is_led_elsewhere else self.run_series
        for name, items in by_name.items():
            if not run(routes[name], Series.of_items(name, items)):
                left += items
        if is_led_elsewhere:
            return self._forward(left)
        return self._pipelines.run(left) if self.is_alone and left else left

    def is_gathering(self) -> bool:
        """Whether an entry gathers for which more is likely to come."""
        return self._writer is not None and self._writer.gathering.is_on

    def is_portion(self, count: int) -> bool:
        """Whether so many requests that were read for an entry that gathers may run while no more are there to be read,
        so that less is left to do when the last of them comes."""
        writer = self._writer
        return writer is not None and writer.gathering.is_on and 2 * count >= writer.gathering.goal

    def awaits_more(self, waiting: Collection[Session]) -> bool:
        """Whether requests that were read had better wait, because more will go to the same entry: they run when all
        are there, since each series has costs of its own, and are answered no later for it.

        What they are is not known. But if all that was there the last time were writes for that entry, one of each
        session, so will these be, and a read among them waits no longer than the entry does for the next request.
        """
        writer, now = self._writer, self.server.node.now()
        if writer is None or not writer.gathering.is_on:
            return False
        writer.gathering.unrun = len(waiting)
        writer.gather(now)
        return writer.gathering.is_on

    def run_chunks(self, chunks: list[Chunk]) -> list[Chunk]:
        """Executes the series among what plain sessions have sent, without a parser's work for each of them.

        Returns: the chunks that are left to be parsed.
        """
        if self._writer is not None:
            self._writer.gathering.unrun = 0
            self._writer = None
        is_single = len(chunks) == 1 and len(chunks[0][1]) < CHUNK_BYTES_MIN
        if is_single or self.server.node.shards is not None or not self.is_calm():
            return chunks
        left: list[Chunk] = []
        groups: dict[tuple[bytes, int, int], list[Chunk]] = {}
        for chunk in chunks:
            session, data = chunk
            if session.is_special or session.remote_count or session.backlog or session.closed_reason is not None:
                left.append(chunk)  # it has become so since, or waits for answers that have to come first
                continue
            start = data[:NAME_BYTES]
            if len(data) > CHUNK_BYTES_MIN:
                last = data.rfind(b"\r\n*")
                if last > 0 and not data.startswith(start, last + 2):
                    left.append(chunk)  # different commands
                    continue
            groups.setdefault((start, session.database, session.protocol), []).append(chunk)
        for group in groups.values():
            left += self._run_chunks(group, len(chunks))
        return left

    def _run_chunks(self, chunks: list[Chunk], chunk_count: int) -> Collection[Chunk]:
        """Runs what may be a series, of so many chunks in all. Returns what is left."""
        routes = self.routes
        data = [chunk[1] for chunk in chunks]
        parts = data[0][:NAME_ALONE_BYTES_MAX].split(b"\r\n", 3)
        if parts[2 if len(parts) > 3 and parts[0][:1] == b"*" else 0] not in routes:
            return chunks
        is_led_elsewhere = not self.is_alone and not self.server.node.serves()
        if is_led_elsewhere and self.server.node.settings.redirects:
            return chunks
        if len(chunks) < SERIES_MIN and sum(each.count(b"\r\n*") + 1 for each in data) < SERIES_MIN:
            return chunks
        try:
            split = split_columns(data)
        except Exception:  # noqa: BLE001 - each chunk is parsed by itself then, where a fault ends one session
            self.server.log_failed_together("parsing")
            return chunks
        route = None if split is None else routes.get(split.name)
        if split is None or route is None or max(split.counts) > CHUNK_REQUESTS_MAX:
            return chunks
        series = Series(split.name, [chunk[0] for chunk in chunks], split.counts, split.columns)
        if is_led_elsewhere:
            return [] if self.server.forwarding.joint.ask(route, series) else chunks
        if not self.run_series(route, series):
            return chunks
        if route.is_write and series.total == chunk_count:  # what comes next will wait for more
            self._writer = self.server.node.host
        return []

    def is_calm(self) -> bool:
        """Whether nothing looks at single requests or effects."""
        server = self.server
        node = server.node
        return not (
            server.is_special
            or server.observes_effects
            or node.host.executor.announces
            or node.host.space.config.notify_events
            or node.host.space.config.counts_uses
            or server.slow_seconds < SLOW_SECONDS_MIN
        )

    def _forward(self, work: Iterable[Work]) -> Iterable[Work]:
        """Has what a session has sent executed by the leader as one request. Returns what is left.

        Reads go apart from writes: the log keeps what a request was answered that has changed something.
        """
        routes, left = self.routes, []
        for item in work:
            session, requests = item
            found = [routes.get(argv[0]) for argv in requests]
            are_plain = [route is not None and route.row.accepts(len(argv)) for route, argv in zip(found, requests)]
            is_fit = all(are_plain) and len({route is not None and route.is_write for route in found}) == 1
            if len(requests) < SERIES_MIN or session.is_special or session.closed_reason or not is_fit:
                left.append(item)
                continue
            session.last_command = requests[-1]
            self.server.forwarding.submit(session, ForwardKind.SERIES, list(requests))
        return left

    def run_series(self, route: Route, series: Series) -> bool:
        """Runs a series. False: nothing has happened, and each request is to be run by itself."""
        if series.total < SERIES_MIN or not all(map(route.row.accepts, series.sizes())):
            return False
        access = self.server.dispatcher.begin(series.sessions[0])
        try:
            return self._run(access, route, series)
        except Fatal:
            raise
        except Exception:  # noqa: BLE001 - by itself it ends the session that it concerns, as in `Reactor._execute`
            self.server.log_failed_together(route.name)
            access.rollback()
            return False
        finally:
            access.unlogged = None

    def _run(self, access: Access, route: Route, series: Series) -> bool:
        server = self.server
        executor = server.node.host.executor
        started = perf_counter()
        replies: Sequence[Any] | None = None
        if series.columns is not None and route.series is not None:
            access.unlogged = None if executor.is_durable else []
            try:
                replies = route.series(access, *series.columns)
            except ClientError:
                replies = None
        if replies is None:
            replies = self.each(access, route, series)
        if access.effects and not route.is_write and server.node.is_replicated:
            access.rollback()  # deletions of what has expired: the log would keep what all were answered
        answers = encode_runs(replies, series.counts, access.protocol)
        gate: Gate | None = None
        joint: JointAnswers | None = None
        if access.effects or access.unlogged:
            joint = self._number(series, answers)
            gate = executor.commit(access, server.wall_us, count=series.total, joint=joint)
        if gate is not None and joint is not None:
            SeriesReplies(series, joint.sequences, answers, gate, ForwardKind.SERIES).wait()
        else:
            for session in series.sessions:
                session.want_flush()
            self._answer(access, route, series, answers, gate)
        series.note_last_commands()
        route.missed += replies.count(None)
        route.ran(perf_counter() - started, series.total)
        return True

    def _number(self, series: Series, answers: list[bytes]) -> JointAnswers | None:
        """Numbers what clients have asked here, so that it can be asked again, if each has had all its answers before.
        Then the log has one record of what they are told now. What another node has asked has its numbers."""
        node, sessions = self.server.node, series.sessions
        if series.origin is not None:
            for session, sequence in zip(sessions, series.origin[2]):
                session.recorded_to = sequence
            return JointAnswers(*series.origin, answers)
        if not node.is_replicated or any(session.held or session.request_id for session in sessions):
            return None
        sequences: list[int] = []
        for session in sessions:
            session.sequence = session.recorded_to = sequence = session.sequence + 1
            sequences.append(sequence)
        return JointAnswers(node.incarnation, [session.id for session in sessions], sequences, answers)

    def each(self, access: Access, route: Route, series: Series) -> list[Any]:
        """The replies of requests that are run one after the other.

        One that changes nothing would do so again: those equal to it need not run, unless there is chance in it.
        """
        server, handler, slow_seconds = self.server, route.handler, self.server.slow_seconds
        are_equal = route.is_repeatable and series.are_equal()
        replies: list[Any] = []
        started = perf_counter()
        for arguments in series.arguments():
            try:
                replies.append(handler(access, *arguments))
            except ClientError as error:
                route.failed += 1
                replies.append(server.error_reply(error))
                are_equal = False  # each is counted
            ended = perf_counter()
            if ended - started > slow_seconds:
                self.note_slow(series, len(replies) - 1, int((ended - started) * 1e6))
            if are_equal and not (access.effects or access.unlogged):
                return replies * series.total
            are_equal = False
            started = ended
        return replies

    def note_slow(self, series: Series, at: int, microseconds: int) -> None:
        """Notes that one request of a series took long."""
        series.slow.append((at, microseconds))
        argv = series.requests[at]
        for session, count in zip(series.sessions, series.counts):
            if at < count:
                self.server.note_slow(session, argv, microseconds)
                return
            at -= count

    def _answer(
        self, access: Access, route: Route, series: Series, answers: Sequence[bytes], gate: Gate | None
    ) -> None:
        """Sends replies, behind the gate of what the series has changed, or else of what each session has read."""
        node = self.server.node
        is_kept = node.is_replicated and (gate is not None or any(session.held for session in series.sessions))
        if is_kept or (gate is None and node.host.executor.pending_count):
            self._answer_each(access, route, series, answers, gate)
        else:
            for session, data in zip(series.sessions, answers):
                if gate is not None:
                    session.send_with_entry(data, gate)
                elif session.held:
                    session.send_bytes(data)
                else:
                    session.out.append(data)

    def _answer_each(
        self, access: Access, route: Route, series: Series, answers: Sequence[bytes], gate: Gate | None
    ) -> None:
        """The same where it matters what each session has asked."""
        executor, is_write = self.server.node.host.executor, gate is not None
        for (session, requests), data in zip(series.by_session(), answers):
            if not is_write and executor.pending_count:
                keys = chain.from_iterable([route.row.keys(argv) for argv in requests])
                gate = executor.gate_of_reads(access.database.id, keys)
            if gate is None and not session.held:
                session.out.append(data)
            elif self.server.node.is_replicated and session.proxy is None:
                self._hold(session, requests, data, gate, is_recorded=is_write)
            else:
                session.send_bytes(data, gate)

    def _hold(
        self, session: Session, requests: list[list[bytes]], data: bytes, gate: Gate | None, *, is_recorded: bool
    ) -> None:
        """Sends replies that wait, so that the requests can be asked again should the leadership be lost."""
        session.sequence += 1
        session.send_bytes(data, gate, request_of(session, session.sequence, requests, ForwardKind.SERIES))
        if is_recorded:
            record = self.server.dispatcher.record(session, data, session.sequence)
            self.server.node.host.executor.answered(record)
