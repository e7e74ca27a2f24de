"""The two sides of the cut-over at the end of `makoredis follow`. Methods raise Failed and Refused."""

from contextlib import suppress
from dataclasses import replace

from makoredis.client.info import info_fields, info_of
from makoredis.client.wire import Address, Failed, Refused, plain
from makoredis.copying.cutover import redis_role
from makoredis.copying.cutover.redis_role import DEMOTE, PROMOTE
from makoredis.copying.cutover.sentinels import REPLY_SECONDS, Facts, Sentinels
from makoredis.copying.cutover.steps import DISCONNECT, NO_PAUSE, UNPAUSE, ask
from makoredis.copying.cutover.users import check_logins
from makoredis.copying.loader.target import Target, as_dict

MASTER_NAME = b"sentinel-master-name"


class OldRedis:
    """This is the `OldMaster` of a takeover."""

    def __init__(self, address: Address, sentinels: Sentinels | None) -> None:
        self.address = address
        self.last_info: dict[str, str] = {}
        """This is its INFO of the last moment as a master."""
        self._sentinels = sentinels
        self._replicas: list[Address] = []

    def check(self) -> None:
        info, place = info_of(self.address), self.address.place
        otherwise = "stop its Sentinels, and " * (self._sentinels is not None)
        otherwise += "follow it without --cut-over or --master-name, and stop its clients' writes yourself"
        if info.get("role") != "master" or info.get("cluster_enabled") == "1" or "serve_replicas" in info:
            raise Failed(f"a cut-over needs a master outside a Redis Cluster, unlike {place}; {otherwise}")
        try:
            ask(self.address, [NO_PAUSE])
            redis_role.rehearse(self.address, [DEMOTE, UNPAUSE, *DISCONNECT])
        except Refused as error:
            needs = "Redis 6.2 or later, and +client +replicaof +multi +discard"
            raise Failed(f"{place} refuses a cut-over ({error}), which needs {needs}; {otherwise}") from None
        if redis_role.setting(self.address, "replica-read-only") == "no":  # `demote` checks it without CONFIG
            raise redis_role.takes_writes_as_replica(self.address)
        self.check_sentinels()
        self._replicas = [] if self._sentinels is None else self._sentinels.replicas(self.address)

    def check_sentinels(self) -> None:
        if self._sentinels is not None:
            self._sentinels.check(self._is_master)
        if info_of(self.address, REPLY_SECONDS).get("role") != "master":
            raise Failed(f"{self.address.place} is no longer a master")

    def _is_master(self, facts: Facts) -> bool:
        is_named = (facts["ip"], int(facts["port"])) == (self.address.host, self.address.port)
        return is_named and "failover" not in facts["flags"]

    def demote(self) -> None:
        before, _, after = ask(self.address, [(b"INFO", b"replication"), DEMOTE, (b"INFO", b"replication")])
        if info_fields(after).get("slave_read_only") == "0":
            raise redis_role.takes_writes_as_replica(self.address)
        self.last_info = info_fields(before)

    def reinstate(self) -> None:
        try:
            ask(self.address, [PROMOTE])
        except Refused:
            raise Failed(f"run `REPLICAOF NO ONE` at {self.address.place}") from None

    def retire(self) -> str:
        failure = redis_role.save_role(self.address)
        return failure and f"a restart would let it take writes again ({failure}), so stop and disable it"

    def readers(self) -> list[Address]:
        return self._replicas


class NewCluster:
    """This is the `NewMaster` of a takeover. It takes writes all along, but has no clients."""

    def __init__(self, target: Target, source: Address, sentinels: Sentinels | None) -> None:
        self._target = target
        self._source = source
        self._sentinels = sentinels

    def check(self) -> Address:
        if self._sentinels is None:
            return self._target.address
        _, present = plain(self._target.ask(b"CONFIG", b"GET", MASTER_NAME))
        if present not in ("", self._sentinels.name):
            raise Failed(f"the target is the master {present!r} already; take over each master into its own target")
        self._target.ask(b"CONFIG", b"SET", MASTER_NAME, present.encode())
        return self._master()

    def _master(self) -> Address:
        """Returns the source's login at the master's port of the source's kind, since clients keep both."""
        own, has_tls = self._target.address, self._source.tls is not None
        facts = as_dict(plain(self._target.ask(b"SENTINEL", b"MASTERS"))[0])
        master = replace(self._source, host=facts["ip"], port=int(facts["port"]), tls=own.tls or self._source.tls)
        if not master.port:
            raise Failed("the target has no master at an address that Sentinels could use; see `makoctl health`")
        if has_tls != (own.tls is not None):
            master = self._other_port(master, has_tls=has_tls)
        return master if has_tls else replace(master, tls=None)

    def _other_port(self, master: Address, *, has_tls: bool) -> Address:
        """A node reports a TLS address only if it has both ports. A single node may report neither."""
        nodes = as_dict(plain(self._target.ask(b"MAKO", b"STATUS", b"LOCAL")))["nodes"]
        for node in map(as_dict, nodes):
            if master.place in (places := (node["client_address"], node["client_tls_address"])) and all(places):
                return master.at(places[has_tls])
        name = "tls-port" if has_tls else "port"
        if len(nodes) > 1 or not (port := int(plain(self._target.ask(b"CONFIG", b"GET", name.encode()))[1])):
            kind = "use TLS" if has_tls else "do not use TLS"
            raise Failed(f"the source's clients {kind}, so every node of the target needs a `{name}`")
        return replace(master, port=port)

    def check_logins(self, destination: Address) -> None:
        """Proves that the Sentinels and their clients can log in at the target, since they keep their logins."""
        if self._sentinels is None:
            return
        remedy = "give the target the same users and passwords, for example with --users"
        try:
            info = info_of(destination, REPLY_SECONDS)
        except Refused as error:
            raise Failed(f"the source's login does not work at the target ({error}); {remedy}") from None
        if "makoredis_version" not in info:
            raise Failed(f"the target announces {destination.place}, where another server responds")
        check_logins([self._source], self._target.address, remedy, is_tried=True)

    def withdraw(self) -> None:
        """The takeover's record tells of the failure."""

    def promote(self) -> None:
        self._target.detach()  # the guard must not use the connection of the tool

    def settle(self) -> str:
        """The name comes last, so that no client finds the target under it while the source takes writes."""
        if self._sentinels is None:
            return ""
        with suppress(Failed, Refused):
            self._target.ask(b"CONFIG", b"SET", MASTER_NAME, self._sentinels.name.encode())
            return ""
        raise Failed(f"run `CONFIG SET {MASTER_NAME.decode()} {self._sentinels.name}` at the target")
