"""SYNC: one copy of all keys as an RDB file, for tools that fetch it as a replica would (`redis-cli --rdb`).

A thread takes a backup through a session of its own at this server, so that it works on any node of any cluster and
shows one moment. Another process converts that (`makoredis.copying.loader.to_rdb`). Both files are unnamed ones in the
data directory, since the answer begins with its length. The thread hands it out piece by piece as the client takes it.
Then the connection is closed.

Left out: the stream of changes that follows in Redis, so nothing can be a replica of this server; whoever says that it
wants to be one (REPLCONF listening-port) is refused.
"""

import os
import subprocess
import sys
import time
from collections import deque
from collections.abc import Iterator
from contextlib import suppress
from dataclasses import dataclass, field
from os import SEEK_END
from pathlib import Path
from tempfile import TemporaryFile
from typing import IO, Any, cast

from makoredis.base import console
from makoredis.base.uptime import monotonic
from makoredis.data.keyspace import Keyspace
from makoredis.server.sessions.session import Session
from makoredis.server.transfer.client_thread import LOCAL_SECONDS, ClientThread, Connection, Ends, Words, checked
from makoredis.server.transfer.rdb_file import origin_of, write_file
from resp.encode import encode
from resp.replies import Error, Reply

COPIES_MAX = 2
"""At a time; each has a thread, a process, and two files as large as the keyspace."""
PIECE_BYTES = 1 << 20
UNSENT_BYTES_MAX = 4 << 20
"""What may wait for the client to take it."""
_LOOK_SECONDS = 0.01
"""How often the thread looks whether the client has taken something."""
_NO_SPACE = "ERR the copy cannot be written in the data directory: {}"
_CONVERTER = "makoredis.copying.loader.to_rdb"
_PACKAGES = str(Path(__file__).parents[3])
"""The folder from which this process has imported makoredis."""


class FullCopies:
    """What clients have said about the copies that they will ask for."""

    def __init__(self) -> None:
        self.under_way: set[ClientThread] = set()
        self.functions_only: set[int] = set()
        """Sessions that want the function libraries, and no keys."""
        self.replicas: set[int] = set()
        """Sessions of servers that want to be replicas."""

    def forget(self, session: Session) -> None:
        """Its connection is gone."""
        self.functions_only.discard(session.id)
        self.replicas.discard(session.id)


@dataclass(eq=False)
class FullCopy(ClientThread):
    """One copy being made. Its `reply` is an error instead of the file, or None."""

    directory: str
    redis_version: bytes
    functions_only: bool
    pieces: deque[bytes] = field(default_factory=deque)
    """To be sent, by the loop."""

    def work(self, here: Connection) -> Reply:
        try:
            with TemporaryFile(dir=self.directory) as file:
                if self.functions_only:
                    self._write_functions(file, here)
                else:
                    with TemporaryFile(dir=self.directory) as backup:
                        facts = self._back_up(backup, here)
                        self._convert(backup, file, compresses=bool(facts[b"rdbcompression"]))
                self._hand_out(file)
        except OSError as error:
            return Error(_NO_SPACE.format(error.strerror))
        return None

    # -- reading

    def _write_functions(self, file: IO[bytes], here: Connection) -> None:
        definitions = Keyspace(1)
        definitions.libraries.update((b"%d" % number, each) for number, each in enumerate(_libraries(here)))
        write_file(file, definitions, (), origin_of(self.redis_version))

    def _back_up(self, file: IO[bytes], here: Connection) -> dict[bytes, Any]:
        """The leaders answer DBSIZE, so the backup has all that was acknowledged. Returns BEGIN's fields."""
        self._ask_patiently(here, (b"DBSIZE",))
        while not self._ask_patiently(here, (b"MAKO", b"BACKUP", b"PREPARE")):
            self._check_client()
            time.sleep(5 * _LOOK_SECONDS)
        fields = cast(list[Any], self._ask_patiently(here, (b"MAKO", b"BACKUP", b"BEGIN")))
        facts = dict(zip(fields[::2], fields[1::2]))
        if b"warning" in facts:
            console.log("warning", f"SYNC: {facts[b'warning'].decode()}")
        while piece := cast(bytes, checked(here.ask([(b"MAKO", b"BACKUP", b"READ")]))[0]):
            self._check_client()
            file.write(piece)
        file.flush()
        return facts

    def _ask_patiently(self, here: Connection, words: Words) -> Reply:
        until = monotonic() + LOCAL_SECONDS
        while isinstance(reply := here.ask([words])[0], Error):
            if reply.code != b"TRYAGAIN" or monotonic() > until:
                raise Ends(reply)
            self._check_client()
            time.sleep(_LOOK_SECONDS)
        return reply

    def _convert(self, backup: IO[bytes], file: IO[bytes], *, compresses: bool) -> None:
        command = [sys.executable, "-P", "-m", _CONVERTER, self.redis_version.decode(), "yes" if compresses else "no"]
        paths = os.pathsep.join(filter(None, [_PACKAGES, os.environ.get("PYTHONPATH")]))
        variables = {**os.environ, "PYTHONPATH": paths, "TMPDIR": os.path.abspath(self.directory)}
        with subprocess.Popen(command, stdin=backup, stdout=file, stderr=subprocess.PIPE, env=variables) as process:
            try:
                while process.returncode is None:
                    self._check_client()
                    with suppress(subprocess.TimeoutExpired):
                        lines = process.communicate(timeout=10 * _LOOK_SECONDS)[1].decode(errors="replace").splitlines()
            finally:
                process.kill()
        if process.returncode == 2 and lines:
            raise Ends(Error(f"ERR {lines[-1]}"))
        if process.returncode:
            raise Ends(Error(_NO_SPACE.format(lines[-1] if lines else "its converter was killed")))
        for line in lines:
            console.log("warning", f"SYNC: {line.removeprefix('warning: ')}")

    # -- sending

    def _hand_out(self, file: IO[bytes]) -> None:
        length = file.seek(0, SEEK_END)
        file.seek(0)
        self._send(b"$%d\r\n" % length)
        while piece := file.read(PIECE_BYTES):
            while len(self.pieces) * PIECE_BYTES + self.session.connection.unsent.size > UNSENT_BYTES_MAX:
                self._check_client()
                time.sleep(_LOOK_SECONDS)
            self._send(piece)

    def _send(self, piece: bytes) -> None:
        self.pieces.append(piece)
        self.wake_loop()

    def _check_client(self) -> None:
        """Raises: Ends when it is gone."""
        if self.session.closed_reason is not None:
            raise Ends(None)

    # -- on the loop

    def pass_on(self, *, is_done: bool) -> None:
        """Sends what has come.

        At the end the connection is closed, since what would follow in Redis does not.
        """
        session = self.session
        if session.closed_reason is not None:
            return
        while self.pieces:
            session.connection.send(self.pieces.popleft())
        if is_done:
            if self.reply is not None:
                session.connection.send(encode(self.reply, session.protocol))
            self.reactor.clients.hang_up(session)
            self.reactor.clients.release(session)


def _libraries(here: Connection) -> Iterator[bytes]:
    (rows,) = checked(here.ask([(b"FUNCTION", b"LIST", b"WITHCODE")]))
    assert isinstance(rows, list)
    for row in rows:
        assert isinstance(row, list)
        source = dict(zip(row[::2], row[1::2]))[b"library_code"]
        assert isinstance(source, bytes)
        yield source
