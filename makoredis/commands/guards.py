"""The guards of a MULTI block: MAKO ONCE, MAKO ATOMIC, and the conditions of EXEC (docs/adr/0121).

The loop that executes a block calls `Guards.answer` before its commands and `Guards.finish` behind them, on the same
`Access`. The record is therefore one more effect of the block, and an error raised here rolls all of it back.

* A record is looked up before the conditions are: the first execution may have changed what they compare.
* The digest covers the commands. Like watched keys, the conditions and the record's lifetime are not part of it.
* A failure that depends on the server's state, not on the data, is never recorded: the block is rolled back instead.
* MAKO.ONCE and MAKO.ATOMIC are the same guards with the key as first argument, where some cluster clients expect it.
"""

from collections.abc import Sequence
from hashlib import blake2b, sha1
from typing import Final

from makoredis.base.errors import ClientError, printable
from makoredis.commands.arguments import wrong_arity
from makoredis.commands.deadlines import deadline_from
from makoredis.commands.table import CommandRow, condition_positions
from makoredis.data.access import WRONG_TYPE, Access
from makoredis.data.effects import SetString
from makoredis.data.once import DIGEST_BYTES, OnceRecord, decode_record
from resp.decode import ReplyError, decode
from resp.encode import encode, encode_command
from resp.replies import NULL_ARRAY, Error, Map, Reply, SetReply

ONCE: Final = "MAKO|ONCE"
ATOMIC: Final = "MAKO|ATOMIC"
GUARDS: Final = {ONCE: ONCE, "MAKO.ONCE": ONCE, ATOMIC: ATOMIC, "MAKO.ATOMIC": ATOMIC}
"""The guard that each command stands for."""
NO_ROOM: Final = ("OOM ", "MISCONF ", "NOREPLICAS ")
"""How the errors begin with which a server refuses writes for a while."""
REPLY_BYTES_MAX: Final = 64 * 1024
"""Of all replies of a block with MAKO ONCE. They stay in memory on every replica, and cannot be evicted."""
UNKNOWN_SCRIPT: Final = b"-"
"""Precedes a SHA1 that the client's node does not know, so that the leader does not know it either."""

_TRANSIENT: Final = tuple(
    prefix.encode()
    for prefix in (
        *NO_ROOM,
        *("NOSCRIPT ", "ERR Function not found", "ERR Script killed by user"),
        *("NOPERM ", "ERR ACL failure in script"),
    )
)
_REPEATED: Final = b":0\r\n"
_BY_SHA1: Final = {"EVAL": "EVALSHA", "EVAL_RO": "EVALSHA_RO"}


def aborted(reason: str) -> ClientError:
    """EXEC's error when nothing of its block has taken effect."""
    return ClientError(f"EXECABORT Transaction discarded because of: {reason.removeprefix('ERR ')}")


def not_allowed(row: CommandRow) -> ClientError:
    """EXEC's error for a command that can be neither rolled back nor recorded."""
    return aborted(f"'{row.name.lower()}' is not allowed with MAKO ONCE or MAKO ATOMIC, because it is not on keys")


def once_key(row: CommandRow, argv: Sequence[bytes]) -> bytes | None:
    """The key of the record, if the command is MAKO ONCE."""
    return argv[-2] if GUARDS.get(row.name) == ONCE else None


class Guards:
    """The guards of one execution of a block."""

    def __init__(self, rows: list[CommandRow], commands: list[list[bytes]], exec_words: list[bytes]) -> None:
        """
        Args:
            rows, commands: what stands between MULTI and EXEC.
        Raises: ClientError.
        """
        self._rows = rows
        self._commands = commands
        self._exec_words = exec_words
        names = [GUARDS.get(row.name) for row in rows]
        if names and all(names):
            raise aborted(
                "it has only guards, so the other commands may have run unguarded; "
                "a cluster client needs MAKO.ONCE and MAKO.ATOMIC, and one hash tag in all keys"
            )
        if names.count(ONCE) > 1:
            raise aborted("MAKO ONCE may be given only once in a transaction")
        self._once_at = names.index(ONCE) if ONCE in names else -1
        self._is_atomic = ATOMIC in names
        self._digest = b""
        self._deadline_ms = 0
        for row, argv in zip(rows, commands) if any(names) else ():
            if row.group == "connection":
                raise not_allowed(row)
            if row.name == ATOMIC and len(argv) > 3:
                raise aborted(wrong_arity(ATOMIC).text)

    def answer(self, access: Access, refusal: str | None) -> bytes | None:
        """EXEC's reply if the block must not run: it has run before, or a condition does not hold.

        Args:
            refusal: the error for writes, if the leader takes none.
        Raises: ClientError.
        """
        access.notes_misses = access.counts_lookups = False
        try:
            stored = self._stored_replies(access) if self._once_at >= 0 else None
            if stored is not None:
                return stored
            if not all(self._holds(access, at) for at in condition_positions(self._exec_words) or ()):
                return encode(NULL_ARRAY, access.protocol)
        except ClientError as error:
            error.__traceback__ = None  # a constant would keep the frames of every call
            raise aborted(error.text) from None
        if refusal is not None and self._once_at >= 0:
            raise aborted(refusal)
        return None

    def finish(self, access: Access, replies: list[bytes]) -> None:
        """The commands have run. Raises: ClientError if they must be rolled back."""
        for at, reply in enumerate(replies) if self._is_atomic or self._once_at >= 0 else ():
            for error in _errors(decode(reply)) if reply.startswith(b"-") or b"\r\n-" in reply else ():
                if self._is_atomic or error.startswith(_TRANSIENT):
                    raise aborted(f"command {at + 1} ({self._rows[at].name.lower()}) failed: {printable(error)}")
        if self._once_at >= 0:
            self._store(access, replies)

    def _holds(self, access: Access, at: int) -> bool:
        word, key = self._exec_words[at].upper(), self._exec_words[at + 1]
        if word in (b"NX", b"XX"):
            return (access.find(key) is None) == (word == b"NX")
        value = access.peek(key)
        if value is not None and not isinstance(value, bytes | bytearray):
            raise WRONG_TYPE
        return (value == self._exec_words[at + 2]) == (word == b"IFEQ")

    def _stored_replies(self, access: Access) -> bytes | None:
        key, seconds = self._commands[self._once_at][-2:]
        self._deadline_ms = deadline_from(access, b"EX", seconds, "mako|once")
        self._digest = _digest(self._rows, self._commands)
        value = access.peek(key)
        if value is None:
            return None
        record = decode_record(value)
        if record is None:
            raise ClientError("WRONGTYPE the key of MAKO ONCE holds a value that is not its record")
        if record.digest != self._digest:
            raise ClientError("the key of MAKO ONCE was already used for other commands")
        try:
            replies = decode(record.replies)
        except ReplyError:
            raise ClientError("the record of MAKO ONCE was modified") from None
        return record.replies if record.protocol == access.protocol else encode(replies, access.protocol)

    def _store(self, access: Access, replies: list[bytes]) -> None:
        size, at = sum(map(len, replies)), self._once_at
        if size > REPLY_BYTES_MAX:
            raise aborted(f"the replies have {size} bytes, and MAKO ONCE stores at most {REPLY_BYTES_MAX}")
        key, access.notes_misses, access.counts_lookups = self._commands[at][-2], False, False
        if access.find(key) is not None:
            raise aborted("another command of the transaction writes the key of MAKO ONCE")
        array = b"".join([b"*%d\r\n" % len(replies), *replies[:at], _REPEATED, *replies[at + 1 :]])
        record = OnceRecord(access.protocol, self._digest, array)
        access.apply(SetString(access.database.id, key, record.encode(), self._deadline_ms))


def _errors(reply: Reply) -> list[bytes]:
    """The errors in a reply, at any depth: TS.MADD and others report one for each element."""
    errors, unseen = list[bytes](), [reply]
    while unseen:
        each = unseen.pop()
        if isinstance(each, Error):
            errors.append(each.text)
        elif isinstance(each, list):
            unseen += reversed(each)
        elif isinstance(each, SetReply):
            unseen += each.members
        elif isinstance(each, Map):
            unseen += [value for _, value in each.pairs]
    return errors


def _digest(rows: Sequence[CommandRow], commands: Sequence[list[bytes]]) -> bytes:
    """A client may send a script's text on one connection and its SHA1 on the next, so both count as the same."""
    digest = blake2b(digest_size=DIGEST_BYTES)
    for row, argv in zip(rows, commands):
        name, words = GUARDS.get(row.name, row.name), [] if row.name in GUARDS else argv[1 + row.name.count("|") :]
        if name in _BY_SHA1:
            name, words[0] = _BY_SHA1[name], sha1(words[0], usedforsecurity=False).hexdigest().encode()
        elif name in _BY_SHA1.values():
            words[0] = words[0].removeprefix(UNKNOWN_SCRIPT).lower()
        digest.update(encode_command([name.encode(), *words]))
    return digest.digest()
