"""MONITOR: sessions that are shown every request."""

import socket
import time
from collections.abc import Sequence

from makoredis.commands.table import CommandRow
from makoredis.server.sessions.client import Client
from makoredis.server.sessions.session import Session
from makoredis.server.stats.redaction import redacted
from resp.inline import quote_word


class Monitors:
    """The sessions that have said MONITOR, by id."""

    def __init__(self) -> None:
        self.sessions: dict[int, Session] = {}

    def feed(self, session: Session, row: CommandRow, argv: Sequence[bytes], database: int = -1) -> None:
        """Shows a request to all of them, and behind a script what it has called.

        Args:
            database: the one that it runs on, unless that is the session's.
        """
        if not _is_shown(row):
            return
        source = session.address
        if session.connection.sock.family == socket.AF_UNIX:
            source = "unix:" + str(session.connection.sock.getsockname())
        self._send(_line(session.database if database < 0 else database, source, row, argv))
        for script, line in session.request.script_calls or ():
            if script is argv:
                self._send(line)

    def feed_call(
        self, session: Client, script: list[bytes], row: CommandRow, argv: Sequence[bytes], database: int
    ) -> None:
        """Shows a command that a script calls. In a pipeline it waits until the script is shown, with its reply."""
        if not _is_shown(row):
            return
        line = _line(database, "lua", row, argv)
        request = session.request if isinstance(session, Session) else None
        if request is None or request.is_shown or request.then is not None or not request.commands:
            self._send(line)
        else:
            request.note_script_call(script, line)

    def _send(self, line: bytes) -> None:
        seconds, microseconds = divmod(time.time_ns() // 1000, 1_000_000)
        for monitor in self.sessions.values():
            monitor.push(b"+%d.%06d %b\r\n" % (seconds, microseconds, line))


def _is_shown(row: CommandRow) -> bool:
    is_skipped = "skip_monitor" in row.flags and row.group != "scripting" and row.name != "EXEC"
    return not is_skipped and "admin" not in row.flags


def _line(database: int, source: str, row: CommandRow, argv: Sequence[bytes]) -> bytes:
    return b"[%d %b] %b" % (database, source.encode(), b" ".join(map(quote_word, redacted(row, argv))))
