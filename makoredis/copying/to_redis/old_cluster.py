"""The cluster's side of the way back. It is demoted as the source of a switchover is, by a standby's mark."""

import secrets
from contextlib import suppress

from makoredis.base.levels import WAY_BACK, refusal_text
from makoredis.base.ports import PORT_KINDS, Port
from makoredis.base.record import changed
from makoredis.client.info import info_of
from makoredis.client.wire import Address, Failed, Refused, plain
from makoredis.copying.cutover.sentinels import REPLY_SECONDS, Facts, Sentinels
from makoredis.copying.cutover.steps import DISCONNECT, NO_PAUSE, UNPAUSE, ask
from makoredis.copying.cutover.to_makoredis import MASTER_NAME
from makoredis.copying.cutover.users import clients_of, is_sentinel
from makoredis.copying.loader.takeover_records import check_no_takeover
from makoredis.copying.loader.target import Target, as_dict
from makoredis.copying.standby.connection import Fenced, Standby
from makoredis.server.transfer.standby import REDIS_HISTORY, Mark


class OldCluster:
    """This is the `OldMaster` of the way back. Methods raise Failed and Refused."""

    def __init__(self, address: Address, sentinel: Address | None, patience_seconds: float) -> None:
        self.destination = ""
        """The mark names this address of the Redis."""
        self.members: list[Address] = []
        """These responded at the last `check`."""
        self.is_first_hand = False
        """This process has named the successor, so no other one has promoted it."""
        self._token_prefix = b"go-back-" + secrets.token_hex(4).encode()
        self._standby = Standby(address, patience_seconds, self._token_prefix)
        self._run_ids: set[str] = set()
        mark = self._standby.role.mark
        if mark is not None and mark.history != REDIS_HISTORY:
            raise Failed(f"{address.place} is a standby of {mark.source}; go back from that cluster, or promote this")
        if self._standby.role.level < WAY_BACK:
            raise Failed(refusal_text("go-back", WAY_BACK, self._standby.role.level).removeprefix("ERR "))
        names = (MASTER_NAME, *map(str.encode, PORT_KINDS[Port.SENTINEL].parameters))
        values, masters = plain(ask(self.address, [(b"CONFIG", b"GET", *names), (b"SENTINEL", b"MASTERS")]))
        self.sentinels = None if sentinel is None else Sentinels(sentinel, as_dict(masters[0])["name"])
        self.moves_clients = sentinel is not None or not {*values[1::2]} <= {b"", b"0"}
        """Sentinels, or the nodes' Sentinel ports, send the clients to the Redis with the logins that they have."""

    @property
    def address(self) -> Address:
        return self._standby.cluster.members[0]

    @property
    def has_successor(self) -> bool:
        return self._standby.role.mark is not None and bool(self._standby.mark.successor)

    def successor(self) -> str:
        """Reads the identity of the Redis that may take writes, which is empty if there is none."""
        self._standby.refresh()
        return self._standby.mark.successor if self.has_successor else ""

    def check(self) -> None:
        self._standby.cluster.find_members()
        members: dict[str, Address] = {}
        for member in self._standby.cluster.members:
            with suppress(Refused):
                members.setdefault(info_of(member, REPLY_SECONDS)["run_id"], member)
        self.members, self._run_ids = [*members.values()], {*members}
        check_no_takeover(self.members, "the Redis gets no copy")
        target = Target(self.address, loads=False)
        try:
            target.rehearse([NO_PAUSE, UNPAUSE, *DISCONNECT, (b"INFO",)])
        finally:
            target.close()
        if self.sentinels is not None:
            self.sentinels.master(self.address)
        elif any(is_sentinel(client) for member in self.members for client in clients_of(member)):
            raise Failed("Sentinels watch this cluster, and would go on naming it; add --sentinel HOST:PORT")
        self.check_sentinels()

    def check_sentinels(self) -> None:
        if self.sentinels is not None:
            self.sentinels.check(self._is_master)

    def _is_master(self, facts: Facts) -> bool:
        """Real Sentinels do not follow elections, so they may name any node, or one that is gone."""
        is_successor = self.has_successor and self._standby.mark.successor.startswith(facts["runid"])
        return is_successor or facts["runid"] in ("", *self._run_ids) or "s_down" in facts["flags"]

    def resume(self) -> None:
        """Removes the mark of a run that has died before it named a successor."""
        if self._standby.role.mark is not None:
            self._standby.set_mark(None)

    def demote(self) -> None:
        database = self._standby.role.databases - 1
        self._set(Mark(b"", self.destination, REDIS_HISTORY, "", database, is_copying=False, is_switching=True))

    def name_successor(self, identity: str) -> None:
        """Commits the way back."""
        self._set(changed(self._standby.mark, successor=identity))
        self.is_first_hand = True

    def _set(self, mark: Mark) -> None:
        try:
            self._standby.set_mark(mark)
        except Fenced:
            raise Failed("another command has changed the role of this cluster") from None

    def reinstate(self) -> None:
        """It changes even an absent mark, which voids a change that has timed out and may still be committed."""
        standby = self._standby
        try:
            while True:
                standby.refresh()
                if standby.role.mark is not None and not standby.mark.token.startswith(self._token_prefix):
                    raise Failed("wait for the other command, and see `makoctl status`")
                with suppress(Fenced):
                    return standby.set_mark(None)
        except Refused:
            raise Failed("run `makoctl promote-standby --force` once the cluster responds") from None

    def retire(self) -> str:
        return ""

    def readers(self) -> list[Address]:
        return [member for member in self.members if member.place != self.address.place]
