"""What one client has in a mixed series, and how a shard's leader runs that (docs/adr/0067).

A *batch* is a few requests that are all for one shard, and take effect together: plain commands, MULTI … EXEC, scripts,
commands that may wait, and WATCH at its start. The batches of a series run one after the other. One that cannot be
finished here and now is taken back by itself, and *declined*: it would have to wait, uses keys that are not to be had,
takes long, or has long answers.
"""

from collections.abc import Callable, Sequence
from contextlib import suppress
from time import perf_counter
from typing import TYPE_CHECKING, Final

from makoredis.base.errors import ClientError, Fatal
from makoredis.commands.registry import WouldBlock
from makoredis.data.access import Access
from makoredis.server.routes import Route
from makoredis.server.session import Session
from makoredis.server.shards.keys import OTHER_DATABASES, Name, Reach
from makoredis.server.shards.performing import CUT_BYTES
from makoredis.server.shards.scripts import Bounds, with_text
from makoredis.server.shards.series_parts import Keys, parts_of
from makoredis.txn.messages import WatchedKey
from makoredis.txn.participant import Participant
from resp.encode import encode, encoder_table
from resp.replies import NULL_ARRAY, OK, QUEUED

if TYPE_CHECKING:
    from makoredis.server.shards.direct import Direct

REPLY_BYTES_MAX = 64 * 1024
"""As long as the replies may be that the log keeps of one transaction."""
SECONDS_MAX = 0.05
"""After this no further batch is run in the same transaction."""
_OK: Final = OK.encoded
_QUEUED: Final = QUEUED.encoded
_NO_WATCHES: Final[list[WatchedKey]] = []


class Batch:
    """The requests of one client."""

    def __init__(self, requests: Sequence[list[bytes]]) -> None:
        self.requests = requests
        self.routes: list[Route] = []
        """By request."""
        self.keys: list[bytes] = []
        """All that they name, and those that are watched."""
        self.is_write = False
        """Whether any of them may."""
        self.is_plain = True
        """Whether all are commands that could be run by themselves under locks on these keys, and always end."""
        self.has_scripts = False
        self.first_multi = -1
        """Its place; -1: there is none."""
        self.watches = _NO_WATCHES
        """What must not have been written for the first EXEC to take place."""
        self.is_declined = False

    def watch(self, watches: list[WatchedKey]) -> None:
        """Keys that were watched before it."""
        self.watches = watches
        self.keys += [watch.key for watch in watches]


class Done:
    """The batches of a series that are one transaction."""

    def __init__(self, names: list[Name], reply_bytes_max: int) -> None:
        self.names = names
        """All keys that they may have touched."""
        self.unnamed: list[Name] = []
        """Those among them that none of them names."""
        self.places: list[int] = []
        """In the series."""
        self.answers: list[bytes] = []
        """By batch."""
        self.micros: list[int] = []
        """By request, how long it took."""
        self.nulls: list[int] = []
        """The places in that list of those whose reply is null."""
        self.room = reply_bytes_max
        """For more answers, in bytes; negative: some were too long, and the next ones are not tried."""
        self._written: set[tuple[int, bytes | None]] = set()
        self._effect_count = 0

    def has_written(self, access: Access, watches: list[WatchedKey]) -> bool:
        """Whether they have changed one of these keys."""
        self._written.update([(effect.db, effect.key) for effect in access.effects[self._effect_count :]])
        self._effect_count = len(access.effects)
        return any((watch.db, watch.key) in self._written for watch in watches)


Finish = Callable[[Done], None]
"""Makes a transaction of what is in the participant's access."""


class Batches:
    """Tells what is one, and runs them."""

    def __init__(self, direct: "Direct") -> None:
        self.direct = direct
        self.server = server = direct.server
        self._multi, self._exec, self._watch = [server.routes.by_name[name] for name in ("MULTI", "EXEC", "WATCH")]
        self.routes: dict[bytes, Route] = {}
        """What may be in one, by the spellings that clients use."""
        for route in server.routes.by_name.values():
            if "|" not in route.name and self._may_be_in(route):
                for word in (route.name.encode(), route.name.lower().encode()):
                    with suppress(ClientError):  # it has been renamed
                        if server.routes.find_any_arity([word]) is route:
                            self.routes[word] = route

    def _may_be_in(self, route: Route) -> bool:
        is_on_keys = self.direct.router.reaches[route.name] in (Reach.NAMED, Reach.TIED) or route.runs_scripts
        return (is_on_keys and route.name not in OTHER_DATABASES) or route in (self._multi, self._exec, self._watch)

    def of(self, requests: Sequence[list[bytes]]) -> Batch | None:
        """These requests as a batch, whichever shards their keys are in; None: they cannot be one."""
        batch, is_in_multi = Batch(requests), False
        for argv in requests:
            route = self.routes.get(argv[0])
            if route is None or not route.row.accepts(len(argv)):
                return None
            if route is self._multi or route is self._exec:
                if is_in_multi == (route is self._multi):
                    return None
                is_in_multi = not is_in_multi
                if batch.first_multi < 0:
                    batch.first_multi = len(batch.routes)
            else:
                keys = route.row.keys(argv)
                if not keys or (route is self._watch and batch.routes):
                    return None
                batch.keys += keys
            batch.routes.append(route)
            batch.is_write = batch.is_write or route.is_write
            if argv[0] not in self.direct.routes:
                batch.is_plain = False
                if route.runs_scripts:
                    batch.has_scripts = True
                    batch.is_write = batch.is_write or "readonly" not in route.row.flags
        if batch.routes[0] is self._watch and batch.first_multi != 1 and (batch.is_write or batch.first_multi > 0):
            return None  # whether its keys are written, its own requests would have to be asked
        return None if is_in_multi else batch

    def run(
        self,
        participant: Participant,
        batches: list[Batch],
        database: int,
        protocol: int,
        session: Session | None,
        texts: dict[bytes, bytes],
        finish: Finish,
    ) -> list[int]:
        """Runs batches on the keys of a leader, in as few transactions as may be. All of them may write, or none.

        Args:
            session: see `Direct.begin`.
            texts: of scripts, by what EVALSHA calls them, if they are another node's.
        Returns: the places of those of which nothing has happened.
        """
        keys, is_write = _keys_of(batches, database), batches[0].is_write
        everyone = list(range(len(batches)))
        parts = parts_of(participant, keys, is_exclusive=is_write)
        left = [] if parts is None else parts.locked
        for places in [everyone] if parts is None else parts.free:
            names = keys.names if parts is None else _keys_of([batches[place] for place in places], database).names
            if parts is not None and participant.in_place.locked(names, is_exclusive=is_write):
                left += places  # synchronous execution: by the part before
                continue
            done = Done(names, REPLY_BYTES_MAX if is_write else CUT_BYTES)
            access = self.direct.begin(participant, database, protocol, session)
            left += self._run_part(participant, access, batches, places, texts, done)
            self.direct.done()
            if done.places:
                finish(done)
        return left

    def _run_part(
        self,
        participant: Participant,
        access: Access,
        batches: list[Batch],
        places: list[int],
        texts: dict[bytes, bytes],
        done: Done,
    ) -> list[int]:
        """Returns those that are declined."""
        bounds: Bounds | None = None
        declined: list[int] = []
        now = self.server.node.now
        latest = now() + SECONDS_MAX
        for count, place in enumerate(places):
            batch = batches[place]
            if count and (done.room < 0 or now() > latest):
                declined += places[count:]
                break
            if bounds is None and not batch.is_plain:
                bounds = Bounds(self.server, participant, access, set(done.names), is_shared=True)
            access.is_replica = not batch.is_write and (bool(participant.locks) or not batch.is_plain)
            if self._try(participant, access, batch, None if batch.is_plain else bounds, texts, done):
                done.places.append(place)
            else:
                batch.is_declined = True
                declined.append(place)
        if bounds is not None and len(bounds.names) > len(done.names):
            done.unnamed = sorted(bounds.names.difference(done.names))
            done.names = done.names + done.unnamed
        return declined

    def _try(
        self,
        participant: Participant,
        access: Access,
        batch: Batch,
        bounds: Bounds | None,
        texts: dict[bytes, bytes],
        done: Done,
    ) -> bool:
        """Runs a batch, all of it or nothing."""
        effect_count, undo_count, request_count = len(access.effects), len(access.undo), len(done.micros)
        watches = batch.watches
        is_stale = bool(watches) and (not participant.watches_hold(watches) or done.has_written(access, watches))
        answer: bytes | None = None
        if bounds is not None:
            bounds.begin(has_scripts=batch.has_scripts)
        try:
            answer = self._answer(access, batch, is_stale, texts, done)
        except Fatal:
            raise
        except Exception:  # noqa: BLE001 - what goes wrong ends its session alone
            self.server.log_failed_together(batch.routes[0].name)
        access.may_block = False
        # A read that deletes what has expired is somebody's transaction.
        is_done = answer is not None and (batch.is_write or not access.effects)
        if bounds is not None:
            is_done = bounds.end(is_void=not is_done)
        if answer is not None and is_done:
            done.answers.append(answer)
            done.room -= len(answer)
            return True
        access.rollback_to(effect_count, undo_count)
        del done.micros[request_count:]
        done.nulls = [at for at in done.nulls if at < request_count]
        return False

    def _answer(
        self, access: Access, batch: Batch, is_stale: bool, texts: dict[bytes, bytes], done: Done
    ) -> bytes | None:
        """Runs the requests. None: one of them would have to wait, or there is no room for the answers.

        Args:
            is_stale: whether a watched key was written.
        """
        dispatcher, encoders = self.server.dispatcher, encoder_table(access.protocol)
        answer, queued = b"", b""
        count = -1  # of the commands since MULTI
        started = perf_counter()
        for route, argv in zip(batch.routes, batch.requests):
            if not route.is_data:
                if route is self._exec:
                    answer += encode(NULL_ARRAY, access.protocol) if is_stale else b"*%d\r\n%b" % (count, queued)
                    count, queued, is_stale = -1, b"", False
                else:
                    answer += _OK
                    count = 0 if route is self._multi else -1
                done.micros.append(0)
                continue
            data = b""
            if not is_stale:
                if texts and route.runs_scripts:
                    argv = with_text(argv, texts.get(argv[1]))
                    route = self.server.routes.by_name[argv[0].decode().upper()]
                access.may_block = count < 0
                reply = dispatcher.invoke(access, route, argv)
                if type(reply) is WouldBlock:
                    return None
                if reply is None:
                    done.nulls.append(len(done.micros))
                data = encoders[type(reply)](reply)
            if count < 0:
                answer += data
            else:
                answer, queued, count = answer + _QUEUED, queued + data, count + 1
            if len(answer) + len(queued) > done.room:
                done.room = -1
                return None
            ended = perf_counter()
            done.micros.append(int((ended - started) * 1e6))
            started = ended
        return answer


def _keys_of(batches: list[Batch], database: int) -> Keys:
    return Keys(database, [key for batch in batches for key in batch.keys], [len(batch.keys) for batch in batches])
