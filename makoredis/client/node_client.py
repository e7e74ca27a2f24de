"""makoctl's requests to one node: they wait until `--timeout`, say what they wait for, and end with an exit status."""

import os
import ssl
import sys
import time
from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager, suppress
from dataclasses import replace
from threading import Timer
from typing import Any

from makoredis.base.uptime import monotonic
from makoredis.client.cluster import RETRY_SECONDS, TRANSIENT, ClusterClient, retried
from makoredis.client.wire import Address, NoReply, Refused, Wire, code_of, error_text, plain
from resp.decode import ReplyError
from resp.replies import Error

NOTICE_SECONDS = 4.0
"""After this time, the user is told what the tool waits for."""
LOGIN_SECONDS = 3.0

NO_PASSWORD = "the cluster requires a password: set MAKOREDIS_PASSWORD, and --user unless it is the default user"
_LOOKS = ("STATUS", "HEALTH", "SLOTS", "PLAN", "VERIFY")
"""What MAKO commands change nothing."""

Status = dict[str, Any]


class Failure(Exception):
    """One line for people. `status` is the exit status."""

    status = 1


class NotYet(Failure):
    """A change goes on, or may do so, but takes longer than one was willing to wait."""

    status = 3


class Client:
    """The requests of one command share a deadline. A repeatable request without a reply is sent again."""

    def __init__(self, address: Address, seconds: float, program: str = "makoctl") -> None:
        self.address = address
        self._program = program
        self.began = monotonic()
        self.deadline = self.began + seconds
        self._told: set[str] = set()
        self._node = ClusterClient(_anonymous(address), greet=self._hello)
        self._unanswered = 0
        """How often what is asked now was sent without an answer."""

    def call(self, *words: str, is_repeatable: bool = True) -> Any:
        """The reply to a command; sent again while the cluster says that it cannot take it now.

        Raises: Failure for an error, or when the time is over; NotYet if a change was sent by then and not answered.
        """

        def may_resend(error: Refused) -> bool:
            return is_repeatable or not self._unanswered

        self._unanswered = 0
        try:
            return retried(lambda: self._ask(words), self.deadline - monotonic(), may_resend, self._tell)
        except Refused as error:
            if not may_resend(error):
                raise Failure(f"{self.address.place}: {error}; the command may have been executed") from None
            if self._unanswered and words[0] == "MAKO" and words[1] not in _LOOKS:
                unknown = "the change may or may not take effect; check with `makoctl status`"
                raise NotYet(f"{self.address.place}: no response: {unknown}") from None
            raise Failure(f"{self.address.place}: {error}") from None

    def log_in(self) -> None:
        """Connects now if that is possible within seconds. Otherwise the next `call` tries again, and reports it."""
        deadline, self.deadline = self.deadline, min(self.deadline, monotonic() + LOGIN_SECONDS)
        with suppress(Refused, Failure):
            self._connect()
        self.deadline = deadline

    def _tell(self, reason: str) -> None:
        """Says on stderr what is waited for, if it takes long; each reason once."""
        now = monotonic()
        if reason not in self._told and now - self.began >= NOTICE_SECONDS:
            self._told.add(reason)
            limit = f"waiting for up to {max(0.0, self.deadline - now):.0f} s (--timeout)"
            print(f"{self._program}: {self.address.place}: {reason}; {limit}", file=sys.stderr, flush=True)

    def wait(self, condition: Callable[[Status], bool], what: str) -> Status:
        """The status once a condition holds.

        Raises: NotYet when the time is over.
        """
        return self.wait_for(lambda: self.call("MAKO", "STATUS"), condition, what)

    def wait_for(
        self,
        look: Callable[[], Status],
        condition: Callable[[Status], bool],
        what: str | Callable[[Status], str],
        pause: Callable[[Status], float] = lambda status: RETRY_SECONDS,
    ) -> Status:
        """Returns what is seen once a condition holds. `pause` gives the seconds until the next look.

        Raises: NotYet when the time is over.
        """
        while True:
            status = look()
            if condition(status):
                return status
            text = what if isinstance(what, str) else what(status)
            if monotonic() > self.deadline:
                raise NotYet(f"the change was accepted and is still in progress: {text}; check with `makoctl status`")
            self._tell(text)
            time.sleep(min(pause(status), seconds_left(self.deadline)))

    def close(self) -> None:
        self._node.close()

    def _ask(self, words: tuple[str, ...]) -> Any:
        """Makes one attempt. Raises: Refused if another one may succeed, or else Failure."""
        try:
            self._connect()
            self._unanswered += 1
            reply = self._node.once(lambda wire: self._exchange(wire, words))
            self._unanswered -= 1
        except NoReply as error:
            raise self._explained(error) from None
        if isinstance(reply, Error):
            text = error_text(reply)
            if text.startswith("LOADING Redis"):
                raise Refused("the node is loading its data")
            raise Refused(text) if code_of(text) in TRANSIENT else Failure(text.removeprefix("ERR "))
        return plain(reply)

    def _connect(self) -> None:
        self._node.reply_seconds = min(NOTICE_SECONDS, seconds_left(self.deadline))
        self._node.wire()

    def _hello(self, wire: Wire) -> None:
        login = ("AUTH", self.address.user, self.address.password) if self.address.logs_in else ()
        if isinstance(reply := self._exchange(wire, ("HELLO", "3", *login)), Error):
            text = error_text(reply)
            if code_of(text) == "LOADING":
                raise Refused("the node is loading its data")
            raise Failure(f"NOAUTH {NO_PASSWORD}" if code_of(text) == "NOAUTH" else text)

    def _exchange(self, wire: Wire, words: tuple[str, ...]) -> Any:
        wire.set_timeout(seconds_left(self.deadline))
        with notice(lambda: self._tell("no response yet")):
            return wire.ask_all([[os.fsencode(word) for word in words]])[0]

    def _explained(self, error: NoReply) -> Refused | Failure:
        match error.cause:
            case ssl.SSLCertVerificationError(verify_message=reason):
                return Failure(f"{self.address.place}: its certificate is not trusted: {reason}; see --cacert")
            case ReplyError():
                return Failure(f"not a makoredis server: {error.cause}; check --host and --port")
            case TimeoutError():
                return Refused("timed out (run `makoctl status` to see whether there is a leader)")
            case OSError(strerror=text):
                return Refused(text or str(error.cause))
        return Failure(str(error))


def _anonymous(address: Address) -> Address:
    return replace(address, user="default", password="")


def seconds_left(deadline: float) -> float:
    """Returns the timeout for a reply, which gets a chance even after the deadline."""
    return max(0.1, deadline - monotonic())


@contextmanager
def notice(tell: Callable[[], None]) -> Iterator[None]:
    """Calls `tell` if the block takes longer than `NOTICE_SECONDS`."""
    timer = Timer(NOTICE_SECONDS, tell)
    try:
        timer.start()
        yield
    finally:
        timer.cancel()


def await_node(address: Address, seconds: float, program: str = "makoctl") -> None:
    """Waits until a node that restarts takes requests, or the time is over.

    It does not log in, and raises nothing: the caller's own connection meets any error, and reports it.
    """
    with closing(Client(_anonymous(address), seconds, program)) as client, suppress(Failure):
        client.call("HELLO")


def members(status: Status) -> set[int]:
    """Ids of all members."""
    return {node["id"] for node in status["nodes"]}


def voters(status: Status) -> set[int]:
    """Ids of those who vote for good."""
    return {node["id"] for node in status["nodes"] if node["role"] in ("leader", "voter", "witness")}
