"""The Sentinels of a cut-over: they name the old master, and in the end the new one (docs/adr/0220).

Sentinels adopt any configuration with a higher epoch that reaches them in a hello message, and announce it to their
clients as `+switch-master`. So the cut-over looks like a failover to an application.
"""

import secrets
import time
from collections.abc import Callable, Sequence
from contextlib import closing, suppress
from dataclasses import replace

from makoredis.base.uptime import monotonic
from makoredis.client.wire import Address, Failed, Refused, Wire, Words, error_text, plain
from makoredis.copying.loader.target import as_dict
from resp.replies import Error, Reply

HELLO_CHANNEL = b"__sentinel__:hello"
REPLY_SECONDS = 3.0
HOLD_MS = 60_000
"""During a cut-over, a master is down only after this time. If the tool's machine dies, failovers are only slower."""
SETTLE_SECONDS = 0.5
"""A Sentinel gets this time to hear from a master that was paused."""
CONTACT_SECONDS = 8.0
"""A Sentinel has this time to hear from a master that is new to it."""
_POLL_SECONDS = 0.05
_NO_QUORUM = b"1000000"

Facts = dict[str, str]


class Sentinels:
    """All Sentinels of one master. Methods raise Failed."""

    def __init__(self, seed: Address, name: str) -> None:
        self.seed = seed
        self.name = name
        self.named_host = ""
        """This is the old master's host, as they named it at the last `check`."""
        self._word = name.encode()
        self._switched = 0.0
        self._down_after: dict[str, bytes] = {}
        """By address, the `down-after-milliseconds` that `hold` has replaced."""
        self._members: dict[str, Facts] = {}
        """By address, what each Sentinel said of the master at the last `check`."""

    def master(self, login: Address) -> Address:
        """Returns the master's address, with a login."""
        masters = self._list(self.seed, b"MASTERS")
        for facts in masters:
            if facts["name"] == self.name:
                return replace(login, host=facts["ip"], port=int(facts["port"]))
        known = ", ".join(repr(facts["name"]) for facts in masters) or "none"
        raise Failed(f"the Sentinel at {self.seed.place} knows no master {self.name!r}; it has {known}")

    def replicas(self, login: Address) -> list[Address]:
        listed = self._list(self.seed, b"SLAVES", self._word)
        return [_at(login, facts) for facts in listed if "s_down" not in facts["flags"]]

    def check(self, is_master: Callable[[Facts], bool]) -> None:
        """Proves that every Sentinel responds, names the old master, and obeys this login."""
        peers = [self.seed, *(_at(self.seed, each) for each in self._list(self.seed, b"SENTINELS", self._word))]
        self._members = {}
        for peer in peers:
            facts = self._members[peer.place] = self._facts(peer, self._word)
            named, is_failing_over = _at(peer, facts), "failover" in facts["flags"]
            if not is_master(facts):
                change = "is failing over" if is_failing_over else f"names {named.place}"
                raise Failed(f"the Sentinel at {peer.place} {change}, so it may have another master")
            self.named_host = named.host
            unknown = b"0,0,0,0,%b,0,0,0" % secrets.token_hex(20).encode()  # a hello for no known master is ignored
            self._ask(peer, [(b"PUBLISH", HELLO_CHANNEL, unknown), (b"SENTINEL", b"RESET", unknown)])

    def check_hold(self) -> None:
        """Proves the right to `hold`, by setting what is set already."""
        for place, facts in self._members.items():
            self._set_down_after(place, facts["down-after-milliseconds"].encode())

    def try_master(self, master: Address) -> None:
        """Proves that each one reaches a server with its own protocol and trust, by watching it for a moment.

        The watch has another name and no login, so any reply counts. Its quorum rules out a failover.
        """
        name, peers = b"makoredis-trial-of-" + self._word, [*map(self.seed.at, self._members)]
        watch = (b"SENTINEL", b"MONITOR", name, master.host.encode(), b"%d" % master.port, _NO_QUORUM)
        self._forget(peers, name)  # a tool that was killed may have left it
        try:
            for peer in peers:
                self._ask(peer, [watch])
            silent = self._silent(peers, name, "last-ping-reply", monotonic())
        finally:
            self._forget(peers, name)
        if silent:
            trust = ", and that its tls-ca-cert-file has the new master's authority" * (master.tls is not None)
            remedy = f"check that it can connect there{trust}"
            raise Failed(f"the Sentinel at {silent[0].place} gets no reply from {master.place}; {remedy}")

    def unconvinced(self) -> list[str]:
        """Returns what to do about each one that has not logged in at the new master after `switch`."""
        try:
            peers = self._silent([*map(self.seed.at, self._members)], self._word, "last-ok-ping-reply", self._switched)
        except Failed as error:
            return [str(error)]
        return [f"the Sentinel at {each.place} cannot log in there; set its auth-user and auth-pass" for each in peers]

    def _silent(self, peers: list[Address], name: bytes, age: str, since: float) -> list[Address]:
        """Returns the Sentinels at which the age of a master's last reply does not restart after a moment."""
        deadline = monotonic() + CONTACT_SECONDS
        while True:
            elapsed_ms = 1000 * (monotonic() - since - _POLL_SECONDS / 5)
            peers = [each for each in peers if int(self._facts(each, name)[age]) >= elapsed_ms]
            if not peers or monotonic() > deadline:
                return peers
            time.sleep(_POLL_SECONDS)

    def _forget(self, peers: list[Address], name: bytes) -> None:
        for peer in peers:
            with suppress(Failed):
                self._ask(peer, [(b"SENTINEL", b"REMOVE", name)])

    def plan_hold(self) -> None:
        """Notes the settings that `hold` replaces and `let_go` restores."""
        present = {place: facts["down-after-milliseconds"] for place, facts in self._members.items()}
        self._down_after = {place: value.encode() for place, value in present.items() if int(value) < HOLD_MS}

    def hold(self) -> None:
        """Keeps them from failing over. A paused master does not answer them, since their PUBLISH waits."""
        for place in self._down_after:
            self._set_down_after(place, b"%d" % HOLD_MS)

    def let_go(self) -> list[str]:
        """Undoes `hold`. Returns what the operator has to do where that has failed."""
        remedies: list[str] = []
        time.sleep(SETTLE_SECONDS * bool(self._down_after))
        while self._down_after:
            place, value = self._down_after.popitem()
            try:
                self._set_down_after(place, value)
            except Failed:
                remedies.append(f"run `SENTINEL SET {self.name} down-after-milliseconds {int(value)}` at {place}")
        return remedies

    def switch(self, master: Address) -> list[str]:
        """Has each one name another master, and forget the old nodes. Returns what to do where that has failed.

        The old nodes have to be forgotten, or clients would go on reading from them.
        """
        host, port, epoch = master.host, master.port, 1
        for place, facts in self._members.items():
            with suppress(Failed):  # a guard has old facts
                facts = self._facts(self.seed.at(place), self._word)
            epoch = max(epoch, 1 + int(facts["config-epoch"]))

        def hello(sender_host: str, sender_port: int, id: str) -> Words:
            text = f"{sender_host},{sender_port},{id},{epoch},{self.name},{host},{port},{epoch}"
            return b"PUBLISH", HELLO_CHANNEL, text.encode()

        remedies: list[str] = []
        for place in self._members:
            peer = self.seed.at(place)
            try:
                others = self._list(peer, b"SENTINELS", self._word)  # a reset forgets them too
                again = [hello(each["ip"], int(each["port"]), each["runid"]) for each in others]
                self._ask(peer, [hello(host, port, secrets.token_hex(20)), (b"SENTINEL", b"RESET", self._word), *again])
                facts = self._facts(peer, self._word)
                if (facts["ip"], int(facts["port"])) != (host, port):
                    raise Failed(f"the Sentinel at {place} names {_at(peer, facts).place}")
            except Failed as error:
                commands = f"`SENTINEL REMOVE {self.name}` and `SENTINEL MONITOR {self.name} {host} {port} QUORUM`"
                remedies.append(f"{error}; stop it, or run {commands} there")
        self._switched = monotonic()
        return remedies

    def _set_down_after(self, place: str, value: bytes) -> None:
        self._ask(self.seed.at(place), [(b"SENTINEL", b"SET", self._word, b"down-after-milliseconds", value)])

    def _facts(self, peer: Address, name: bytes) -> Facts:
        return as_dict(plain(self._ask(peer, [(b"SENTINEL", b"MASTER", name)])))

    def _list(self, peer: Address, *words: bytes) -> list[Facts]:
        return [as_dict(each) for each in plain(self._ask(peer, [(b"SENTINEL", *words)]))]

    def _ask(self, peer: Address, commands: Sequence[Words]) -> Reply:
        """Sends commands in one piece, and returns the last reply."""
        try:
            with closing(Wire(peer, REPLY_SECONDS)) as wire:
                replies = wire.ask_all(commands)
        except Refused as error:
            gone = f"if it is gone for good, run `SENTINEL RESET {self.name}` at the others"
            remedy = _LOGIN if error.code in ("WRONGPASS", "ERR") else gone
            raise Failed(f"the Sentinel at {peer.place} cannot be used: {error}; {remedy}") from None
        for reply in replies:
            if isinstance(reply, Error):
                remedy = f"; {_LOGIN}" * (reply.code in (b"NOAUTH", b"NOPERM"))
                raise Failed(f"{peer.place} does not respond as a Sentinel must: {error_text(reply)}{remedy}")
        return replies[-1]


_LOGIN = "the Sentinels' login is --sentinel-user and MAKOREDIS_SENTINEL_PASSWORD"


def _at(login: Address, facts: Facts) -> Address:
    return replace(login, host=facts["ip"], port=int(facts["port"]))


def watched(source: Address) -> Failed:
    """Returns the error for a source whose Sentinels the tool was not told of."""
    remedy = "run `makoredis follow SENTINEL_HOST:PORT --master-name NAME`, or stop all Sentinels first"
    return Failed(f"Sentinels watch {source.place}, and would promote a replica when its writes pause; {remedy}")


def refuse_if_watched(source: Address) -> None:
    """Raises Failed if the source is a Sentinel, or shows that it has some."""
    refuse_if_sentinel(source, "add --master-name with one of: {names}")
    if is_watched(source):
        raise watched(source)


def is_watched(server: Address) -> bool:
    """Returns whether a server shows that it has Sentinels."""
    with suppress(Refused), closing(Wire(server, REPLY_SECONDS)) as wire:
        return bool(plain(wire.ask(b"PUBSUB", b"NUMSUB", HELLO_CHANNEL))[1])
    return False


def refuse_if_sentinel(server: Address, remedy: str) -> None:
    """Raises Failed with a remedy, which may list the `{names}` of the masters."""
    with suppress(Refused), closing(Wire(server, REPLY_SECONDS)) as wire:
        if (role := plain(wire.ask(b"ROLE")))[0] == "sentinel":
            raise Failed(f"{server.place} is a Sentinel; {remedy.format(names=', '.join(role[1]))}")
