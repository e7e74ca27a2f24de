"""A thread that works for one client's command, and is itself a client of this server.

It has one end of a pair of sockets, and an ordinary session has the other. So it reaches keys on whichever node and
shard they are, and may block meanwhile.
"""

import os
import select
import socket
from abc import ABC, abstractmethod
from collections.abc import Mapping, Sequence
from contextlib import ExitStack
from threading import Thread
from typing import TYPE_CHECKING

from makoredis.base.errors import ClientError
from makoredis.server.sessions.session import Session
from resp.decode import ReplyError, ReplyParser
from resp.encode import encode_command
from resp.replies import Error, Reply

if TYPE_CHECKING:
    from makoredis.server.net.reactor import Reactor

LOCAL_SECONDS = 60.0
"""For this server to answer; longer than an election."""
READ_BYTES = 256 * 1024
NO_ANSWER_HERE = Error(b"ERR this server did not answer in time; the keys may be at both servers")

Words = tuple[bytes, ...]


class Ends(Exception):
    """The reply that ends a thread's work."""

    def __init__(self, reply: Reply) -> None:
        super().__init__(reply)
        self.reply = reply


class Connection:
    """Requests and replies, one batch after the other."""

    def __init__(self, sock: socket.socket, seconds: float, not_written: Error, not_read: Error) -> None:
        self._sock = sock
        self._seconds = seconds
        self._parser = ReplyParser()
        self._not_written = not_written
        self._not_read = not_read
        self.is_ready = False
        """Whether the target has let this server in."""
        self.renamed: Mapping[str, str] = {}
        """The other end has these names for commands, as with `rename-command`."""

    def ask(self, requests: Sequence[Words], *, has_timeout: bool = True) -> list[Reply]:
        """The replies, errors among them. Raises: Ends when the connection is lost or silent."""
        self._sock.settimeout(self._seconds if has_timeout else None)
        unsent = memoryview(b"".join(encode_command(self._spelled(words)) for words in requests))
        try:
            while unsent:  # `sendall` would apply the timeout to the whole transfer, and not to each pause in it
                unsent = unsent[self._sock.send(unsent) :]
        except OSError:
            raise Ends(self._not_written) from None
        replies: list[Reply] = []
        try:
            while len(replies) < len(requests):
                data = self._sock.recv(READ_BYTES)
                if not data:
                    raise Ends(self._not_read)
                replies += self._parser.parse(data)
        except OSError, ReplyError:
            raise Ends(self._not_read) from None
        return replies

    def _spelled(self, words: Words) -> Words:
        """Raises Ends for a disabled command, so that no part of a block is sent without the rest."""
        name = words[0].decode()
        if not (spelling := self.renamed.get(name, name)):
            raise Ends(Error(f"ERR {name} is disabled".encode()))
        return spelling.encode("latin-1"), *words[1:]

    def close(self) -> None:
        self._sock.close()


def checked(replies: list[Reply]) -> list[Reply]:
    """Replies of this server. Raises: Ends with the first error among them."""
    for reply in replies:
        if isinstance(reply, Error):
            raise Ends(reply)
    return replies


class ClientThread(ABC):
    """`work` runs in the thread, and `pass_on` in the loop."""

    def start(self, session: Session, reactor: "Reactor", running: set["ClientThread"]) -> None:
        """
        Args:
            running: has it until it has ended.
        Raises: ClientError.
        """
        with ExitStack() as opened:
            try:
                ours, theirs = map(opened.enter_context, socket.socketpair())
                self._wakeup_fd = os.eventfd(0, os.EFD_NONBLOCK | os.EFD_CLOEXEC)
            except OSError as error:
                raise ClientError(f"TRYAGAIN the copy cannot begin: {error.strerror}") from None
            opened.pop_all()
        self.session = session
        self.reactor = reactor
        self.reply: Reply = None
        self._running = running
        self._here = Connection(theirs, LOCAL_SECONDS, NO_ANSWER_HERE, NO_ANSWER_HERE)
        self._here.renamed = reactor.config.renamed
        self._is_done = False
        self._thread = Thread(target=self._run, name=type(self).__name__, daemon=True)
        running.add(self)
        reactor.adopt(ours, session.database, ignores_maxmemory=True)  # a full node would refuse its MULTI
        reactor.watch(self._wakeup_fd, select.EPOLLIN, self._on_wakeup)
        self._thread.start()

    @abstractmethod
    def work(self, here: Connection) -> Reply:
        """Returns `reply`, or raises Ends with it."""

    @abstractmethod
    def pass_on(self, *, is_done: bool) -> None:
        """Gives the client what there is, after `wake_loop` and at the end."""

    def wake_loop(self) -> None:
        os.eventfd_write(self._wakeup_fd, 1)

    def _run(self) -> None:
        try:
            self.reply = self.work(self._here)
        except Ends as end:
            self.reply = end.reply
        finally:
            self._here.close()
            self._is_done = True
            self.wake_loop()

    def _on_wakeup(self, event: int) -> None:
        os.eventfd_read(self._wakeup_fd)
        is_done = self._is_done  # read before the last of what the thread has left
        if is_done:
            self._thread.join()  # it may still have to write to the descriptor
            self.reactor.unwatch(self._wakeup_fd)
            os.close(self._wakeup_fd)
            self._running.remove(self)
        self.pass_on(is_done=is_done)
