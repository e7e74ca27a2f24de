"""What a running Redis sends its replicas: a file with all keys, then every write.

The protocol is that of Redis's own replicas (`PSYNC`; replication.c). A Redis cuts off a replica that does not read, so
the writes are fetched by a thread, whether or not anybody takes them, and wait in a file.
"""

import os
import socket
import sys
import time
from collections.abc import Callable
from pathlib import Path
from threading import Condition, Thread
from typing import TypeVar

from makoredis.base.uptime import monotonic
from makoredis.client.info import info_of
from makoredis.client.progress import Progress, write_quietly
from makoredis.client.wire import READ_BYTES, TIMEOUT_SECONDS, Address, Failed, Refused, Wire, code_of
from resp.encode import encode_command

POLL_SECONDS = 0.1
ACKNOWLEDGE_SECONDS = 1.0
RESUME_SECONDS = 60.0
"""For a Redis whose connection was lost to be there again. It keeps the writes of some time (`repl-backlog-size`)."""
SILENCE_SECONDS = 60.0
"""A connection that carries nothing for so long is replaced. Redis pings its replicas every 10 s by default."""
VALKEY_VERSION = b"9.0.0"
"""Valkey sends deadlines of hash fields only to a replica that announces this version or a later one."""
NO_PORT = b"-1"
"""Sentinels ignore a replica with an invalid port. They would remember any other one, also after a rehearsal."""
_TEMPORARY = ("LOADING", "NOMASTERLINK", "BUSY", "MASTERDOWN")
"""Refusals that end by themselves."""
T = TypeVar("T")


class _NotYet(Failed):
    """The Redis cannot serve a replica at the moment."""


def when_ready(name: str, attempt: Callable[[], T]) -> T:
    """Repeats an attempt for as long as the Redis with this name is loading or busy."""
    reported = ""
    while True:
        try:
            return attempt()
        except _NotYet as error:
            reason = str(error)
        except Refused as error:
            reason = str(error) if name in str(error) else f"{name}: {error}"
            if error.code not in _TEMPORARY:
                raise Refused(reason) from None
        if reason != reported:
            reported = reason
            write_quietly(sys.stderr, f"makoredis: waiting for {reason}\n")
        time.sleep(POLL_SECONDS)


class ReplicaLink:
    """A connection to a Redis, as its replica."""

    def __init__(self, source: Address) -> None:
        self._source = source
        self._name = source.place
        self._socket: socket.socket | None = None

    def close(self) -> None:
        if self._socket is not None:
            self._socket.close()

    def fetch_snapshot(self, path: Path, progress: Progress) -> tuple[str, int]:
        """Writes the file of all keys. Returns the replication id and the offset that it stands for.

        Raises: Failed, Refused, OSError.
        """
        answer = when_ready(self._name, lambda: self.psync("?", -1))
        if answer[0] != "+FULLRESYNC":
            raise Failed(f"{self._name} does not accept replicas: {' '.join(answer)}")
        while not (line := self._line()).startswith("$"):  # empty ones say that it is busy with the file
            if line:
                raise Failed(f"{self._name} did not send its data: {line}")
        size = left = int(line[1:])
        with path.open("wb") as file:
            while left:
                data = self.receive(min(left, READ_BYTES))
                file.write(data)
                left -= len(data)
                progress.show(size - left, f"{size - left:,} bytes fetched")
        return answer[1], int(answer[2])

    def psync(self, history: str, offset: int) -> list[str]:
        """Connects and asks for the writes from an offset on. Returns the words of the answer.

        Raises: Failed, Refused, OSError.
        """
        self.close()
        try:
            info = info_of(self._source)
        except Refused as error:
            self._check_temporary(f"-{error}")
            raise Refused(f"{self._name}: {error}") from None
        self._socket = Wire(self._source).socket
        self._ask(b"REPLCONF", b"listening-port", NO_PORT)
        if "master_replid" in info:
            self._ask(b"REPLCONF", b"capa", b"psync2")  # so that +CONTINUE names the new id after a failover
        if "valkey_version" in info:
            self._ask(b"REPLCONF", b"version", VALKEY_VERSION)
        return self._ask(b"PSYNC", history.encode(), b"%d" % offset).split()

    def acknowledge(self, offset: int) -> None:
        """Raises: OSError."""
        assert self._socket is not None
        self._socket.sendall(encode_command((b"REPLCONF", b"ACK", b"%d" % offset)))

    def receive(self, count: int, timeout_seconds: float = TIMEOUT_SECONDS) -> bytes:
        """Up to so many bytes. Raises: Failed, OSError."""
        assert self._socket is not None
        self._socket.settimeout(timeout_seconds)
        data = self._socket.recv(count)
        if not data:
            raise Failed(f"{self._name} has closed the connection")
        return data

    def _ask(self, *words: bytes) -> str:
        assert self._socket is not None
        self._socket.sendall(encode_command(words))
        while not (answer := self._line()):
            pass
        self._check_temporary(answer)
        return answer

    def _check_temporary(self, answer: str) -> None:
        if code_of(answer.removeprefix("-")) in _TEMPORARY:
            raise _NotYet(f"{self._name}: {answer[1:]}")

    def _line(self) -> str:
        line = b""
        while not line.endswith(b"\n"):
            line += self.receive(1)
        return line.strip().decode(errors="replace")


class ReplicaFeed:
    """One Redis. First `start`, then `take` again and again."""

    def __init__(self, source: Address, folder: Path) -> None:
        """
        Args:
            folder: for the writes that wait.
        """
        self.applied = 0
        """Position in Redis's writes up to which they are done: what it is told, and shows in INFO."""
        self.received = 0
        self.history = ""
        """Redis's replication id: its name for the sequence of writes that positions are in."""
        self.is_linked = True
        """This is False from the loss of the connection until the Redis continues."""
        self.end = ""
        """Why nothing will come any more."""
        self._name = source.place
        self._link = ReplicaLink(source)
        self._waiting = os.open(folder / "writes", os.O_RDWR | os.O_CREAT | os.O_TRUNC, 0o600)
        self._begin = self._end = 0
        """What waits in that file."""
        self._changed = Condition()

    def start(self, keys: Path, progress: Progress) -> None:
        """Writes the file of all keys, and begins to listen for writes. Raises: Failed, Refused, OSError."""
        self.history, self.received = self._link.fetch_snapshot(keys, progress)
        self.applied = self.received
        Thread(target=self._listen, name="replica", daemon=True).start()

    def take(self, bytes_max: int) -> bytes:
        """The writes that have come and were not taken, or a part of them; nothing if none come for a moment."""
        with self._changed:
            if self._begin == self._end:
                self._changed.wait(POLL_SECONDS)
            data = os.pread(self._waiting, min(bytes_max, self._end - self._begin), self._begin)
            self._begin += len(data)
            if self._begin == self._end:
                os.ftruncate(self._waiting, 0)
                self._begin = self._end = 0
            return data

    # -- the thread

    def _listen(self) -> None:
        while not self.end:
            try:
                self.end = self._receive_writes()
            except OSError, Failed:
                self.is_linked = False
                self.end = self._resume()
                self.is_linked = not self.end
        self._link.close()

    def _receive_writes(self) -> str:
        """Returns why writes cannot be kept. Raises: OSError, Failed when the connection is lost."""
        said, next_at, heard_at = -1, 0.0, monotonic()
        while True:
            if self.applied != said or monotonic() >= next_at:
                said, next_at = self.applied, monotonic() + ACKNOWLEDGE_SECONDS
                self._link.acknowledge(said)
            try:
                data = self._link.receive(READ_BYTES, POLL_SECONDS)
            except TimeoutError:
                if monotonic() > heard_at + SILENCE_SECONDS:
                    raise
                continue
            heard_at = monotonic()
            try:
                self._keep(data)
            except OSError as error:
                return f"the writes of {self._name} cannot be kept in --folder: {error.strerror}"

    def _keep(self, data: bytes) -> None:
        with self._changed:
            while data:
                count = os.pwrite(self._waiting, data, self._end)
                self._end += count
                self.received += count
                data = data[count:]
            self._changed.notify()

    def _resume(self) -> str:
        """Has the writes go on where they were; otherwise says why they do not."""
        deadline = monotonic() + RESUME_SECONDS
        while monotonic() < deadline:
            try:
                answer = self._link.psync(self.history, self.received + 1)
            except _NotYet:
                deadline = monotonic() + RESUME_SECONDS
            except OSError, Failed, Refused:
                pass
            else:
                if answer[0] != "+CONTINUE":
                    return f"the connection to {self._name} was lost, and its backlog no longer has the missed writes"
                self.history = answer[1] if answer[1:] else self.history
                return ""
            time.sleep(POLL_SECONDS)
        return f"{self._name} is unreachable"
