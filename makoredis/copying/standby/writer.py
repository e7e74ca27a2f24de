"""Applies the feed's changes to a standby.

A batch of whole changes is one MULTI, which also sets the position, and watches it. So an attempt whose outcome is
unknown can be repeated: at most one takes effect, and the position tells whether one has.

Functions and indexes cannot share a transaction with keys. Their changes may be repeated, so the position follows them.

A list or stream that is larger than memory can be renamed or copied only by a transaction of one shard. Such a change
is a batch of its own. If the standby refuses it, it is told to migrate that batch's slots into one shard.
"""

from collections.abc import Callable, Sequence
from itertools import count
from typing import cast

from makoredis.base.uptime import monotonic
from makoredis.client.cluster import TRANSIENT_FOR_SERVICES, ClusterClient, retried
from makoredis.client.wire import Failed, Refused, Wire, Words, code_of, error_text, plain, shown
from makoredis.copying.archive.archive import REPORT_SECONDS, report
from makoredis.copying.feed.core_types import Command, databases_needed
from makoredis.copying.feed.feed import SET_TAKEOVERS, Change
from makoredis.copying.standby.connection import REPLY_SECONDS, Fenced, Standby
from makoredis.data.excerpts import COPY_REFUSAL
from makoredis.data.slots import slot_of
from makoredis.server.transfer.standby_position import POSITION_KEY
from resp.replies import Error, Reply

BATCH_COMMANDS = 500
"""More would keep the standby's readers waiting. One change is never split."""
SEND_COMMANDS = 2000
"""Of a larger transaction, so many are queued at a time."""
TIMEOUT_SECONDS_MAX = 600.0
_ABORTED = "EXECABORT Transaction discarded because of: "
_RESTORE = (b"MAKO", b"RESTORE", b"OVERCOMMIT")
_ON_DEFINITIONS = ("FUNCTION", "MAKO", SET_TAKEOVERS)
_BETWEEN_KEYS = ("RENAME", "COPY", "MOVE")
"""The feed has them only for large values."""


class Writer:
    """For the process whose mark the standby has. Methods raise Failed, and Refused once the patience is over."""

    def __init__(self, standby: Standby, patience_seconds: float) -> None:
        self.position = ""
        """As stored; empty if there is none."""
        self.places: list[str] = []
        """The source's nodes, which are stored with the position."""
        self.writes = 0
        self.patience_seconds = patience_seconds
        self._standby = standby
        self._select = (b"SELECT", b"%d" % standby.mark.database)
        self._stored: Reply = None
        self._client = ClusterClient(standby.address, REPLY_SECONDS, lambda wire: wire.ask_all([_RESTORE]))
        self._report_due, self._reported = 0.0, ""

    def close(self) -> None:
        self._client.close()

    def take_over(self) -> None:
        """Reads the position, and writes it again: what an earlier process still has in flight then fails its watch."""
        self._repeat(self._try_take_over)
        if self._standby.is_recovered:
            self.position = ""

    def _try_take_over(self) -> bool:
        self._stored = self._watch()
        words = self._stored.decode("latin-1").split() if isinstance(self._stored, bytes) else []
        self.position, self.places = "".join(words[:1]), words[2:]
        return not words or self._execute([], self._value(self.position))

    def apply(self, changes: Sequence[Change]) -> None:
        batch: list[Command] = []
        position = self.position
        for change in changes:
            is_definition = bool(change.commands) and change.commands[-1][0] in _ON_DEFINITIONS
            is_alone = is_definition or any(each[0] in _BETWEEN_KEYS for each in change.commands)
            if batch and (is_alone or len(batch) + len(change.commands) > BATCH_COMMANDS):
                self.commit(batch, position)
                batch = []
            assert change.position is not None
            batch += change.commands
            position = change.position
            if is_definition:
                for command in (each for each in batch if each[0] in _ON_DEFINITIONS):
                    self.define(command)
                self.commit([each for each in batch if each[0] not in _ON_DEFINITIONS], position)
                batch = []
            elif is_alone:
                self.commit(batch, position)
                batch = []
        self.commit(batch, position)

    def commit(self, commands: list[Command], position: str) -> None:
        """Makes the commands and the position take effect together, once."""
        value, databases = self._value(position), self._standby.role.databases
        if (needed := databases_needed(commands)) > databases:
            raise Failed(f"the source writes to database {needed - 1}; restart the standby with `databases {needed}`")

        def attempt() -> bool:
            found = self._watch()
            if found != value and found != self._stored:
                raise Fenced
            if found == value:
                self.close()  # it ends the watch
            return found == value or self._execute(commands, value)

        if value != self._stored:
            self._repeat(attempt)
        self._stored, self.position = value, position
        self.writes += len(commands)

    def define(self, command: Command) -> None:
        """A node that hangs may forward its attempt behind later changes, so a retry ends with a new token."""
        attempts = count()

        def attempt() -> bool:
            next(attempts)
            if command[0] == SET_TAKEOVERS:
                return self._try_set_takeovers(command[1])
            (reply,) = self._connection().ask_all([(command[0].encode(), *command[1:])])
            return reply == Error(b"ERR Library not found") or bool(_check([reply]))

        self._repeat(attempt)
        if next(attempts) > 1:
            self._standby.set_mark(self._standby.mark)
            self.close()

    def _try_set_takeovers(self, encoded: bytes) -> bool:
        wire, read = self._connection(), (b"MAKO", b"STANDBY", b"TAKEOVERS")
        (stored,) = wire.ask_all([read])
        if _check([stored]) != [encoded]:
            _check(wire.ask_all([(b"MAKO", b"STANDBY", b"SETTAKEOVERS", cast(bytes, stored), encoded)]))
            if _check(wire.ask_all([read])) != [encoded]:
                raise Refused("it has not stored the record of its source's takeover")
        return True

    def _value(self, position: str) -> bytes:
        return b" ".join([position.encode(), self._standby.mark.token, *map(str.encode, self.places)])

    def _repeat(self, attempt: Callable[[], bool]) -> None:
        """Until it succeeds. A failure leads to another node, and a timeout doubles the next."""
        self._client.reply_seconds = REPLY_SECONDS
        try:
            retried(lambda: self._on_one_node(attempt), self.patience_seconds, on_retry=self._report)
        except Refused as error:
            raise Refused(f"{self._standby.seed.place}: {error}") from None

    def _on_one_node(self, attempt: Callable[[], bool]) -> None:
        client, began = self._client, monotonic()
        try:
            while not client.once(lambda wire: attempt()):
                began = monotonic()
        except Refused:
            self._standby.cluster.next_node()
            if monotonic() - began >= client.reply_seconds:
                client.reply_seconds = min(2 * client.reply_seconds, TIMEOUT_SECONDS_MAX)
            raise

    def _report(self, reason: str) -> None:
        if monotonic() >= self._report_due or reason != self._reported:
            self._report_due, self._reported = monotonic() + REPORT_SECONDS, reason
            report("warning", f"the standby takes no writes: {reason}; retrying")

    # -- one attempt

    def _connection(self) -> Wire:
        wire = self._client.wire()
        wire.set_timeout(self._client.reply_seconds)
        return wire

    def _watch(self) -> Reply:
        """Returns the stored value."""
        return _check(self._connection().ask_all([self._select, (b"WATCH", POSITION_KEY), (b"GET", POSITION_KEY)]))[-1]

    def _execute(self, commands: list[Command], value: bytes) -> bool:
        """False if the watch has failed."""
        wire, block = self._connection(), list[Words]()
        if any(each[0] == "SWAPDB" for each in commands):
            block.append((b"DEL", POSITION_KEY))
        if commands:
            block += [(b"SELECT", b"0"), *((name.encode(), *words) for name, *words in commands), self._select]
        block.append((b"SET", POSITION_KEY, value))
        _check(wire.ask_all([(b"MULTI",)]))  # if that is refused, the commands must not run one by one
        sent, executed = [*block, (b"EXEC",)], None
        for at in range(0, len(sent), SEND_COMMANDS):
            replies = wire.ask_all(sent[at : at + SEND_COMMANDS])
            if isinstance(replies[-1], Error) and COPY_REFUSAL in error_text(replies[-1]):
                raise Refused(f"{COPY_REFUSAL}; {self._join_slots(commands)}")
            executed = _check(replies)[-1]
        if not isinstance(executed, list):
            return False
        for words, reply in zip(block, executed):
            if isinstance(reply, Error):
                self.give_up(f"{words[0].decode()} {shown(b''.join(words[1:2]))}: {error_text(reply)}")
        self._stored = value
        return True

    def _join_slots(self, commands: list[Command]) -> str:
        """Starts the migration of a batch's keys to the shard of the first renamed one. Returns what to report."""
        wire = self._connection()
        asked = [(b"COMMAND", b"GETKEYS", name.encode(), *words) for name, *words in commands]
        keys = [cast(bytes, each[1]) for each in commands if each[0] in _BETWEEN_KEYS] + [POSITION_KEY]
        keys += [key for words in asked for reply in wire.ask_all([words]) if isinstance(reply, list) for key in reply]
        slots, replies = list(dict.fromkeys(map(slot_of, keys))), wire.ask_all([(b"MAKO", b"SLOTS")])
        if not isinstance(replies[0], Error):
            facts = plain(replies[0])
            runs = facts[facts.index("runs") + 1]
            shards = [shard for slot in slots for first, last, shard in runs if first <= slot <= last]
            others = [b"%d" % slot for slot, shard in zip(slots, shards) if shard != shards[0]]
            if not others:
                return "the standby needs a higher maxmemory, or no feed consumer with a key pattern"
            replies = wire.ask_all([(b"MAKO", b"MOVE", b"SLOTS", at, at, b"TO", b"%d" % shards[0]) for at in others])
        errors = [error_text(reply) for reply in replies if isinstance(reply, Error)]
        remedy = f"{errors[0]}; run `makoctl rebalance --only SHARD` there" if errors else "they are being migrated"
        return f"the keys of this transaction have to be in one shard: {remedy}"

    def give_up(self, reason: str) -> None:
        """Deletes the position of a copy that is wrong, so that it counts as incomplete. Raises: Failed."""
        self._repeat(lambda: bool(_check(self._connection().ask_all([self._select, (b"DEL", POSITION_KEY)]))))
        raise Failed(f"the standby differs from its source now: {reason}; follow again with --replace")


def _check(replies: list[Reply]) -> list[Reply]:
    """Raises: Refused for an error that may pass, Failed for any other."""
    for reply in replies:
        if isinstance(reply, Error):
            text = error_text(reply).removeprefix(_ABORTED)
            if code_of(text) in TRANSIENT_FOR_SERVICES:
                raise Refused(text)
            remedy = "; raise the standby's maxmemory, and run the same command again" if "maxmemory" in text else ""
            raise Failed(f"the standby has refused a write: {text.partition(';')[0] if remedy else text}{remedy}")
    return replies
