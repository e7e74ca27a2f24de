"""The connection of a load.

`MAKO RESTORE` exempts it from redirects and from the limits on requests.
"""

from collections.abc import Callable, Sequence
from contextlib import suppress
from functools import partial
from typing import Any, TypeVar, cast

from makoredis.client.cluster import REFUSALS, TRANSIENT_IF_REPEATABLE, ClusterClient, attempts, retried
from makoredis.client.wire import (
    BATCH_BYTES,
    BATCH_KEYS,
    Address,
    Failed,
    Refused,
    Wire,
    Words,
    ask_in_databases,
    code_of,
    error_text,
    plain,
)
from makoredis.server.state.takeovers import OUTDATED_TOKEN
from resp.replies import Error, Reply

PATIENCE_SECONDS = 30.0
APPENDS = {b"RPUSH": b"LLEN", b"XADD": b"XLEN"}
"""Commands that must not take effect twice, each with the one that tells whether it has."""

Request = tuple[int, Words]
"""A command with the number of its database."""
T = TypeVar("T")


class Occupied(Failed):
    """The target belongs to another copy, so this process has nothing to clean up or to advise."""


class Fenced(Occupied):
    """The target no longer has this process's token, so it refuses this process's writes."""

    def __init__(self, place: str, kind: str) -> None:
        causes = "another process has repeated, replaced or abandoned it, or the target has lost its data"
        super().__init__(f"{place} no longer has this {kind}: {causes}")


class Target:
    """Connects again when the server has closed the connection, as it does with an idle one after `timeout`."""

    def __init__(self, address: Address, patience_seconds: float = PATIENCE_SECONDS, *, loads: bool = True) -> None:
        """Unless it `loads`, it is an ordinary client, and the audit log shows no restore. Raises: Refused."""
        self.address = address
        self.facts: dict[str, int] = {}
        """The reply to MAKO RESTORE; empty unless it loads."""
        self.retries = -1
        """It rises with each repeated batch, and with each connection but the first."""
        self._patience_seconds = patience_seconds
        self._loads, self._fences = loads, False
        self._token, self._kind = b"", ""
        self._greeting: Words = (b"MAKO", b"RESTORE", b"OVERCOMMIT")
        self._client = ClusterClient(address, greet=self._greet)
        try:
            retried(self._client.wire, patience_seconds, lambda error: error.code in TRANSIENT_IF_REPEATABLE)
        except Refused as error:
            raise Refused(self.explained(str(error))) from None

    def _greet(self, wire: Wire) -> None:
        self.retries += 1
        if self._loads:
            facts = as_dict(plain(wire.ask(*self._greeting)))
            if self.facts.get("unlogged_process") not in (None, 0, facts.get("unlogged_process")):
                raise Failed(f"{self.address.place} has restarted, and its durability may have cost it writes")
            self.facts = facts
        self._show_token(wire)

    @property
    def checks_tokens(self) -> bool:
        """Returns False for a node of 0.10.0."""
        return "checks_tokens" in self.facts

    def attach(self, token: bytes, kind: str) -> None:
        """Makes all later writes depend on the token of a copy's record. Raises: Fenced, Refused."""
        self._token, self._kind = token, kind
        self.repeatable(self._show_token)

    def detach(self) -> None:
        """Goes on without a token, which the server requires before that token's record is removed."""
        self._token = b""
        self.close()

    def _show_token(self, wire: Wire) -> None:
        if not self._token or not self.checks_tokens:
            return
        attach = partial(wire.ask, b"MAKO", b"RESTORE", b"ATTACH", self._token)
        try:
            retried(attach, self._patience_seconds, lambda error: error.code in TRANSIENT_IF_REPEATABLE)
        except Refused as error:
            raise (Fenced(self.address.place, self._kind) if str(error) == OUTDATED_TOKEN else error) from None

    def log_in(self, address: Address) -> None:
        """Uses another login from the next request on."""
        self._client.close()
        self.address, self._client = address, ClusterClient(address, greet=self._greet)

    def fence_with(self, fence: Callable[[], object]) -> None:
        """Makes each retry begin with a call that voids the earlier connections. Raises: Refused."""
        self.wire()
        self._client.before_connect, self._fences = fence, True

    def obey_maxmemory(self) -> None:
        """Ends the exemption from `maxmemory`, before writes whose size was not checked. Raises: Refused."""
        if self._greeting[2:]:
            self._greeting = self._greeting[:2]
            self.ask(*self._greeting)

    def await_server(self, seconds: float) -> None:
        """Waits so long for a server that restarts. Raises: Refused."""
        retried(self.wire, seconds, lambda error: error.code not in REFUSALS)

    def close(self) -> None:
        self._client.close()

    def wire(self) -> Wire:
        """A connection that is open now, in any database. Raises: Refused."""
        self._exchange([(0, (b"PING",))])
        return self._client.wire()

    def _exchange(self, requests: list[Request]) -> list[Reply]:
        try:
            return self._client.repeatable(lambda wire: ask_in_databases(wire, requests))
        except Refused as error:
            raise Refused(self.explained(str(error))) from None

    def _send_once(self, requests: list[Request]) -> list[Reply]:
        return self._client.once(lambda wire: ask_in_databases(wire, requests))

    def send(self, requests: list[Request]) -> list[Reply]:
        """Sends commands that may be repeated, and repeats those that meet a failover. Raises: Refused."""
        replies = self._exchange(requests)
        due: list[int] = []
        for _ in attempts(self._patience_seconds):
            self.retries += bool(due)
            if due and self._fences:
                self.close()
            for at, reply in zip(due, self._exchange([requests[at] for at in due])):
                replies[at] = reply
            if not (due := [at for at, each in enumerate(replies) if _is_transient(each)]):
                break
        return replies

    def send_in_order(self, db: int, commands: Sequence[Sequence[bytes]]) -> list[Reply]:
        """Sends commands that must not be repeated, on one connection. They may have transactions and SELECT.

        Raises: Refused if the outcome is unknown.
        """

        def send(wire: Wire) -> list[Reply]:
            replies: list[Reply] = []
            size = 0
            for end, words in enumerate(commands, 1):
                size += sum(map(len, words))
                if end == len(commands) or end - len(replies) >= BATCH_KEYS or size >= BATCH_BYTES:
                    replies += wire.ask_all(commands[len(replies) : end])
                    size = 0
            return replies

        self._exchange([(db, (b"PING",))])
        try:
            return self._client.once(send)
        except Refused:
            with suppress(Refused):
                self.wire()  # it raises Fenced if that is why the server has closed the connection
            raise

    def repeatable(self, work: Callable[[Wire], T]) -> T:
        """Does some work on the connection, and repeats all of it if it meets a failover. Raises: Refused."""
        return retried(
            lambda: work(self.wire()),
            self._patience_seconds,
            lambda error: error.code in TRANSIENT_IF_REPEATABLE,
        )

    def append(self, requests: list[Request]) -> list[Reply]:
        """Sends `APPENDS` to one key, and repeats them after a failover unless its length shows that they arrived.

        Each attempt is a transaction that watches the key, so of two that overlap only one takes effect. A user who
        may not send that gets one plain attempt.

        Returns: no replies if they were lost. Raises: Refused.
        """
        db, (name, key, *_) = requests[0]
        added = len(requests) if name == b"XADD" else sum(len(words) - 2 for _, words in requests)
        multi, execute = (db, (b"MULTI",)), (db, (b"EXEC",))
        before = None
        for _ in attempts(self._patience_seconds):
            looks = self._exchange([multi, execute, (db, (b"WATCH", key)), (db, (APPENDS[name], key))])
            outcome: Reply = next((each for each in looks if isinstance(each, Error)), None)
            if outcome is None and before in (None, looks[-1]):
                before = looks[-1]
                with suppress(Refused):  # the next look connects again
                    *queued, outcome = self._send_once([multi, *requests, execute])
                    outcome = next((each for each in queued if isinstance(each, Error)), outcome)
                if isinstance(outcome, list):
                    return outcome
            elif not _is_transient(outcome):
                self._exchange([multi, execute])  # it ends the watch
                if before is None:
                    return self._send_once(requests)
                if outcome is None:
                    has_arrived = looks[-1] == cast(int, before) + added
                    return [] if has_arrived else [Error(b"a client has changed it before it was complete")]
            if not (outcome is None or _is_transient(outcome)):
                break
        return [outcome or Error(b"UNKNOWN a piece of the value was not confirmed")]

    def ask(self, *words: bytes) -> Reply:
        """One command that may be repeated. Raises: Refused, also for an error reply."""
        return self.ask_all([(0, words)])[0]

    def ask_all(self, requests: list[Request]) -> list[Reply]:
        """Sends any number of small commands that may be repeated. Raises: Refused, also for an error reply."""
        replies: list[Reply] = []
        for at in range(0, len(requests), BATCH_KEYS):
            for reply in self.send(requests[at : at + BATCH_KEYS]):
                if isinstance(reply, Error):
                    raise Refused(self.explained(error_text(reply)))
                replies.append(reply)
        return replies

    def check_database(self, db: int) -> None:
        """Raises Failed unless it exists. Commands behind a refused SELECT would run in another database."""
        (reply,) = self.wire().ask_all([(b"SELECT", b"%d" % db)])
        if isinstance(reply, Error):
            raise Failed(f"there are keys in database {db}, so `databases` must be above that: {error_text(reply)}")

    def look(self, *words: bytes) -> Any:
        """A reply as `plain` gives it, or None for an error: the user need not have the right. Raises: Refused."""
        (reply,) = self._exchange([(0, words)])
        return None if isinstance(reply, Error) else plain(reply)

    def rehearse(self, commands: Sequence[Words]) -> None:
        """Queues commands in a transaction and discards it, which checks their names and rights.

        Raises: Failed, Refused.
        """
        self.ask(b"MULTI")
        *replies, discarded = self._client.wire().ask_all([*commands, (b"DISCARD",)])
        if isinstance(discarded, Error):
            self._client.close()
            self._client.wire()
        for reply in replies:
            if isinstance(reply, Error) and reply.code != b"OOM":  # memory has a check of its own
                raise Failed(self.explained(error_text(reply)))

    def explained(self, error: str) -> str:
        """A refusal of the target with its remedy."""
        remedies = {
            "NOPERM": f"grant that to the user '{self.address.user}' with ACL SETUSER, or name another with --user",
            "NOAUTH": "set MAKOREDIS_PASSWORD, and --user unless it is the default user",
            "ERR unknown": "remove its rename-command, or upgrade the target",
            "NOREPLICAS": "start the missing nodes, or lower min-replicas-to-write",
            "CLUSTERDOWN": "see `makoctl health`",
            "UNKNOWN": "see `makoctl health`",
            "READONLY": "the target is a standby, so end that with `makoctl promote-standby`",
            "OOM": "raise maxmemory",
        }
        error = error.partition(", with args beginning with")[0]
        return "; ".join([error, *(remedy for start, remedy in remedies.items() if start in error)])


def _is_transient(reply: Reply) -> bool:
    return isinstance(reply, Error) and code_of(error_text(reply)) in TRANSIENT_IF_REPEATABLE


def as_dict(pairs: list[Any]) -> dict[str, Any]:
    """A map, which RESP2 sends as a list."""
    return dict(zip(pairs[::2], pairs[1::2]))
