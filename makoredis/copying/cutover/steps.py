"""Stops the old deployment's writes and failovers, and sends its clients to the target (docs/adr/0220).

    hold the Sentinels ─▶ pause ─▶ (last writes) ─▶ demote ─▶ (the mark is cleared) ─▶ switch ─▶ disconnect clients

Invariants:
* the pause is a lease, so the source goes on by itself if the tool hangs or its machine dies;
* if the tool is killed, its `Guard` runs `undo` or `finish`;
* until the target's mark is cleared, `undo` gives the source back to its clients. Afterwards nothing does;
* no client is sent to the target before the source refuses writes for good.
"""

import socket
from collections.abc import Sequence
from contextlib import closing, suppress
from dataclasses import replace
from ipaddress import ip_address

from makoredis.base.addresses import address_text
from makoredis.base.uptime import monotonic
from makoredis.client.info import info_fields, info_of
from makoredis.client.wire import Address, Failed, Refused, Wire, Words, error_text, plain
from makoredis.copying.cutover.guard import Guard, Stage
from makoredis.copying.cutover.sentinels import REPLY_SECONDS, Sentinels
from makoredis.copying.loader.target import Target, as_dict
from resp.replies import Error, Reply

LEASE_MS = 10_000
"""The source's writes pause for this long after the tool's last sign of progress."""
_DEMOTE: Words = (b"REPLICAOF", b"127.0.0.1", b"0")
"""A replica of nothing keeps its data, and refuses writes."""
_PROMOTE: Words = (b"REPLICAOF", b"NO", b"ONE")
_UNPAUSE: Words = (b"CLIENT", b"UNPAUSE")
_DISCONNECT: list[Words] = [(b"CLIENT", b"KILL", b"TYPE", kind) for kind in (b"normal", b"pubsub")]
_NAME = b"sentinel-master-name"


class Cutover:
    """One cut-over: `check`, `pause`, `demote`, then `finish` or `undo`. Methods raise Failed and Refused."""

    def __init__(self, source: Address, target: Target, sentinels: Sentinels | None) -> None:
        self.paused_seconds = 0.0
        self._source = source
        self._target = target
        self._sentinels = sentinels
        self._began = self._renewed = 0.0
        self._undoing: list[Words] = []
        self._replicas: list[Address] = []
        self._new_master = ("", 0)
        self._guard: Guard | None = None

    def check(self) -> None:
        """Proves that every step is allowed. It changes nothing."""
        self._check_source()
        if self._sentinels is None:
            return
        self._sentinels.check(self._source)
        self._sentinels.check_hold()
        self._replicas = self._sentinels.replicas(self._source)
        _, present = plain(self._target.ask(b"CONFIG", b"GET", _NAME))
        if present not in ("", self._sentinels.name):
            raise Failed(f"the target is the master {present!r} already; take over each master into its own target")
        self._target.ask(b"CONFIG", b"SET", _NAME, present.encode())
        self._new_master = self._find_new_master()

    def _check_source(self) -> None:
        info = info_of(self._source)
        otherwise = "stop its Sentinels, and " * (self._sentinels is not None)
        otherwise += "follow it without --cut-over or --master-name, and stop its clients' writes yourself"
        if info.get("role") != "master" or info.get("cluster_enabled") == "1" or "serve_replicas" in info:
            raise Failed(f"a cut-over needs a master outside a Redis Cluster, unlike {self._source.place}; {otherwise}")
        try:
            self._ask([(b"CLIENT", b"PAUSE", b"0", b"WRITE"), (b"MULTI",), (b"DISCARD",)])
            self._ask([(b"MULTI",), _DEMOTE, _UNPAUSE, *_DISCONNECT, (b"DISCARD",)])
        except Refused as error:
            needs = "Redis 6.2 or later, and +client +replicaof +multi +discard"
            raise Failed(
                f"{self._source.place} refuses a cut-over ({error}), which needs {needs}; {otherwise}"
            ) from None
        with suppress(Refused):  # `demote` checks it for a user without CONFIG
            self._check_read_only(plain(self._ask([(b"CONFIG", b"GET", b"replica-read-only")]))[0][-1:] != ["no"])

    def _check_read_only(self, is_read_only: bool) -> None:
        if not is_read_only:
            remedy = "run `CONFIG SET replica-read-only yes` there"
            raise Failed(f"{self._source.place} would go on taking writes after the cut-over; {remedy}")

    def _find_new_master(self) -> tuple[str, int]:
        """Returns the target's address in the form that the Sentinels use for the source."""
        if self._source.tls is not None and self._target.address.tls is None:
            raise Failed("the source's clients use TLS, so name the target's TLS port, with --tls")
        if self._source.tls is None and self._target.address.tls is not None:
            raise Failed("the source's clients do not use TLS, so name the target's plain port, without --tls")
        facts = as_dict(plain(self._target.ask(b"SENTINEL", b"MASTERS"))[0])
        host, port = facts["ip"], int(facts["port"])
        if not port:
            raise Failed("the target has no master at an address that Sentinels could use; see `makoctl health`")
        number, old_number = (socket.getaddrinfo(each, None)[0][4][0] for each in (host, self._source.host))
        if (ip_address(number).is_loopback or ip_address(number).is_unspecified) and not ip_address(
            old_number
        ).is_loopback:
            raise Failed(f"clients cannot reach the target at {host}; give --host an address that they can reach")
        return (str(number) if old_number == self._source.host else host), port

    def check_login(self) -> None:
        """Proves that the source's login works at the target, since Sentinels and their clients keep theirs."""
        if self._sentinels is not None:
            login = replace(self._target.address, user=self._source.user, password=self._source.password)
            try:
                with closing(Wire(login, REPLY_SECONDS)) as wire:
                    wire.ask(b"INFO", b"server")
            except Refused as error:
                remedy = "give the target the same users and passwords, for example with --users"
                raise Failed(f"the source's login does not work at the target ({error}); {remedy}") from None

    def pause(self) -> None:
        """Stops failovers, and then writes."""
        if self._sentinels is not None:
            self._sentinels.plan_hold()
        self._undoing, self._began = [_UNPAUSE], monotonic()
        self._guard = Guard(self._end_for_tool)
        if self._sentinels is not None:
            self._sentinels.hold()
        self._began = monotonic()
        self.renew()

    def _end_for_tool(self, stage: Stage) -> str:
        """Runs in the guard, which has the state from before the pause."""
        self._target.detach()
        if stage is Stage.DEMOTED:
            self._undoing = [_PROMOTE, _UNPAUSE]
        try:
            return self.finish() if stage is Stage.COMMITTED else self.undo()
        except Failed as error:
            return str(error)

    def _reach(self, stage: Stage) -> None:
        if self._guard is not None:
            self._guard.reach(stage)

    def close(self) -> None:
        """Dismisses the guard, after `finish` or `undo`."""
        if self._guard is not None:
            self._guard.dismiss()

    def renew(self) -> None:
        """Extends the pause, if that is due."""
        if not self._renewed or monotonic() > self._renewed + LEASE_MS / 4000:
            self._renewed = monotonic()
            self._ask([(b"CLIENT", b"PAUSE", b"%d" % LEASE_MS, b"WRITE")])

    def demote(self) -> dict[str, str]:
        """Has the source refuse writes for good. Returns its INFO of the last moment as a master."""
        if self._sentinels is not None:
            self._sentinels.check(self._source)
        if info_of(self._source, REPLY_SECONDS).get("role") != "master":
            raise Failed(f"{self._source.place} is no longer a master")
        self._undoing = [_PROMOTE, _UNPAUSE]
        self._reach(Stage.DEMOTED)
        before, _, after = self._ask([(b"INFO", b"replication"), _DEMOTE, (b"INFO", b"replication")])
        self._check_read_only(info_fields(after).get("slave_read_only") != "0")
        return info_fields(before)

    def undo(self) -> str:
        """Lets the old deployment go on. Returns what the operator has to know."""
        remedies: list[str] = []
        try:
            if self._undoing:
                self._ask(self._undoing)
        except Refused:
            remedies += [f"run `{b' '.join(words).decode()}` at {self._source.place}" for words in self._undoing]
        remedies += self._sentinels.let_go() if self._sentinels is not None else []
        return (
            f"to let the old deployment go on, {', and '.join(remedies)}" if remedies else "the old deployment goes on"
        )

    def finish(self) -> str:
        """Sends the clients away. Returns what was done. Raises: Failed with what is left for the operator."""
        self._reach(Stage.COMMITTED)
        sentinels, remedies = self._sentinels, list[str]()
        if sentinels is not None:
            remedies += sentinels.switch(*self._new_master)
        try:
            self._ask([*_DISCONNECT, _UNPAUSE])
        except Refused as error:
            remedies.append(f"{error}; stop {self._source.place}")
        self.paused_seconds = monotonic() - self._began
        done = f"writes paused for {self.paused_seconds:.2f} s, and {self._source.place} now refuses them"
        if sentinels is not None:
            for replica in self._replicas:
                with (
                    suppress(Refused),
                    closing(Wire(replica, REPLY_SECONDS)) as wire,
                ):  # one that is down has no readers
                    wire.ask_all(_DISCONNECT)
            remedies += [*self._name_target(sentinels), *sentinels.let_go()]
            done += f"; the master {sentinels.name!r} is {address_text(*self._new_master)}"
        if remedies:
            raise Failed(f"the target has every write and has taken over, but: {'; '.join(remedies)}")
        return done

    def _name_target(self, sentinels: Sentinels) -> list[str]:
        """It comes last, so that no client finds the target under that name while the source takes writes."""
        try:
            self._target.ask(b"CONFIG", b"SET", _NAME, sentinels.name.encode())
        except Failed, Refused:
            return [f"run `CONFIG SET {_NAME.decode()} {sentinels.name}` at the target"]
        return []

    def _ask(self, commands: Sequence[Words]) -> list[Reply]:
        """Uses a new connection, because an interrupt may have left replies on the last one."""
        with closing(Wire(self._source, REPLY_SECONDS)) as wire:
            replies = wire.ask_all(commands)
        for reply in replies:
            if isinstance(reply, Error):
                raise Refused(error_text(reply))
        return replies
