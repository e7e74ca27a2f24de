"""The Redis's side of the way back. It follows a replication port of this process, and is promoted in the end."""

import secrets
import socket
import time
from collections.abc import Callable
from contextlib import closing, suppress

from makoredis.base.addresses import address_text
from makoredis.base.record import record
from makoredis.client.info import info_fields, info_of
from makoredis.client.wire import Address, Failed, NoReply, Refused, Wire, Words
from makoredis.copying.archive.archive import report
from makoredis.copying.cutover import parameters, redis_role
from makoredis.copying.cutover.destination import certified, check_reach
from makoredis.copying.cutover.redis_role import DEMOTE, PROMOTE
from makoredis.copying.cutover.sentinels import REPLY_SECONDS, is_watched, refuse_if_sentinel
from makoredis.copying.cutover.steps import NotPromoted, ask
from makoredis.copying.feed import replicas
from makoredis.copying.feed.replica_versions import VERSIONS
from makoredis.copying.to_redis.old_cluster import OldCluster

POLL_SECONDS = 0.1
CONTACT_SECONDS = 20.0
"""The Redis may spend so long without a link to this process, and without a copy under way."""
_RESET: Words = (b"CONFIG", b"RESETSTAT")
"""The checks of the copy count evictions and failed commands."""
_LENT = "makoredis-go-back-"
"""A Redis without a `masterauth` gets one until the end. By this prefix, a repeated command knows to remove it."""
_OF_THE_MACHINE = ("maxmemory", "maxclients", "databases")
"""The Redis keeps these parameters. The checks of its copy show whether they suffice."""


@record
class Options:
    replaces: bool
    listen: tuple[str, int] | None
    """The Redis connects here. None stands for a free port at the address by which this machine reaches the Redis."""
    tls_files: tuple[str | None, str | None]
    """These are the certificate and the key for a Redis that replicates with TLS."""
    log_bytes: int
    patience_seconds: float


class NewRedis:
    """This is the `NewMaster` of the way back: `check`, `prepare`, `follow`. Methods raise Failed and Refused."""

    def __init__(self, address: Address, cluster: OldCluster, options: Options) -> None:
        self.address = address
        self.serving: replicas.Options
        self.listener = socket.socket()
        """`prepare` replaces it by the one that the Redis connects to."""
        self._cluster = cluster
        self._options = options
        self._link = ("", 0)

    def close(self) -> None:
        self.listener.close()

    def check(self) -> Address:
        place = self.address.place
        try:
            refuse_if_sentinel(self.address, "name the Redis, and this one with --sentinel")
            info = info_of(self.address)
            if "makoredis_version" in info or info.get("cluster_enabled") == "1" or not _version(info):
                raise Failed(f"the way back needs a Redis 7.0 or later outside a Redis Cluster, unlike {place}")
            redis_role.rehearse(self.address, [PROMOTE, _RESET, (b"CONFIG", b"SET", b"masterauth", b"")])
        except NoReply:
            raise
        except Refused as error:
            raise Failed(
                f"{place}: {error}; --redis-user and REDISCLI_AUTH are the login of its administrator"
            ) from None
        if redis_role.setting(self.address, "replica-read-only") == "no":
            raise redis_role.takes_writes_as_replica(self.address)
        if not self._cluster.moves_clients:
            return self.address
        destination = certified(self.address, self._cluster.address)
        if self._cluster.sentinels is None and not self._cluster.has_successor:  # real Sentinels try it themselves
            check_reach(self._cluster.members, destination)
        return destination

    def prepare(self) -> None:
        """Proves that the Redis has no data of its own, and opens the port for it. It changes nothing there."""
        options, place = self._options, self.address.place
        has_tls, password = (redis_role.setting(self.address, name) for name in ("tls-replication", "masterauth"))
        if password is None:
            raise Failed(f"{place} does not show its masterauth; the way back needs +config there")
        if has_tls == "yes" and not options.tls_files[0]:
            remedy = "name a certificate that it trusts, such as its own, with --replica-cert and --replica-key"
            raise Failed(f"{place} replicates with TLS; {remedy}")
        if is_watched(self.address):
            remedy = "run `SENTINEL REMOVE` for it at each of them, and `SENTINEL MONITOR` after the way back"
            raise Failed(f"Sentinels watch {place}, and would replace it while it is a replica; {remedy}")
        self.serving = replicas.Options(
            password or _LENT + secrets.token_hex(20),
            _version(self._check_replaceable()),
            options.log_bytes,
            options.patience_seconds,
            (*options.tls_files, None) if has_tls == "yes" else (None, None, None),
            remedy="delete that at the cluster, or go back to a Redis that has it",
        )
        with closing(Wire(self.address, REPLY_SECONDS)) as wire:
            host, port = options.listen or (wire.local_host(), 0)
        self.listener.close()
        self.listener = replicas.listener_at(host, port)
        self._link = host, self.listener.getsockname()[1]

    def _check_replaceable(self) -> dict[str, str]:
        """Returns the INFO of a Redis that is empty, was demoted by a cut-over, or is left of an earlier attempt."""
        info = info_of(self.address)
        is_empty = info["role"] == "master" and info["loading"] == "0" and not any(name[:2] == "db" for name in info)
        is_left = info.get("master_link_status") == "down" and info["master_replid"].startswith(replicas.ID_MARK)
        if not (self._options.replaces or is_empty or is_left or info.get("master_port") == "0"):
            state = "is a master with keys" if info["role"] == "master" else "is the replica of another server"
            raise Failed(f"{self.address.place} {state}; --replace deletes its data")
        return info

    def follow(self, check_serving: Callable[[], None]) -> None:
        """Gives the Redis the cluster's parameters and data. Returns when it could take writes."""
        theirs, ours = parameters.values_of(self._cluster.address), parameters.values_of(self.address)
        wanted = {name: value for name, value in theirs.items() if name in ours and name not in _OF_THE_MACHINE}
        missing, notes = parameters.compare(wanted, ours, self.address.place)
        for note in notes:
            report("warning", note)
        missing |= {"masterauth": self.serving.password} if self.serving.password.startswith(_LENT) else {}
        self._check_replaceable()
        ask(
            self.address,
            [_RESET, *((b"CONFIG", b"SET", name.encode(), each.encode()) for name, each in missing.items())],
        )
        ask(self.address, [(b"REPLICAOF", self._link[0].encode(), b"%d" % self._link[1])])
        patience, replicas_min = CONTACT_SECONDS, int(redis_role.setting(self.address, "min-replicas-to-write") or 0)
        while problem := self._problem(info := info_of(self.address), replicas_min):
            check_serving()
            if not any(info.get(name) == "1" for name in _BUSY) and (patience := patience - POLL_SECONDS) < 0:
                raise Failed(f"{self.address.place} {problem}")
            time.sleep(POLL_SECONDS)

    def _problem(self, info: dict[str, str], replicas_min: int) -> str:
        if info.get("master_link_status") != "up" or info.get("master_port") != str(self._link[1]):
            remedy = "see its log, or name an address of this machine that it can reach with --listen"
            return f"has not loaded a copy from {address_text(*self._link)}; {remedy}"
        if "1" in (info.get("aof_rewrite_in_progress"), info.get("aof_rewrite_scheduled")):
            return "has not written its append-only file"
        online = sum(name.startswith("slave") and "state=online" in value for name, value in info.items())
        return f"has {online} replicas, so its min-replicas-to-write would refuse writes" * (online < replicas_min)

    def check_room(self) -> None:
        """A replica ignores `maxmemory`, and would evict keys or refuse writes as a master."""
        info = info_of(self.address)
        used = int(info["used_memory"]) - int(info.get("mem_not_counted_for_evict", 0))
        if 0 < int(info["maxmemory"]) <= used:
            raise Failed(f"the copy takes {used:,} bytes at {self.address.place}; raise its maxmemory")

    def identity(self) -> str:
        """Returns a text that changes if the Redis restarts, or begins another copy."""
        info = info_of(self.address, REPLY_SECONDS)
        return f"{info['run_id']} {info['master_replid']}"

    def withdraw(self) -> None:
        """Leaves the Redis as a cut-over does, unless another command has changed its role since."""
        with suppress(Refused):  # as the replica of a port that is closed, it takes no writes either
            if self._link[1] and info_of(self.address, REPLY_SECONDS).get("master_port") == str(self._link[1]):
                ask(self.address, [DEMOTE])
            self._return_password()

    def _return_password(self) -> None:
        if (redis_role.setting(self.address, "masterauth") or "").startswith(_LENT):
            ask(self.address, [(b"CONFIG", b"SET", b"masterauth", b"")])

    def promote(self) -> None:
        """One connection checks and promotes the Redis, so a restart in between cannot go unnoticed."""
        place, is_sent = self.address.place, False
        try:
            if not (successor := self._cluster.successor()):
                raise NotPromoted("the way back was cancelled")
            with closing(Wire(self.address, REPLY_SECONDS)) as wire:
                info, (run_id, history) = info_fields(wire.ask(b"INFO")), successor.split()
                if info["run_id"] != run_id or (info["role"] != "master" and info["master_replid"] != history):
                    raise Refused("it has restarted, or is not the server that got the last writes")
                is_sent = True
                wire.ask(*PROMOTE)
        except Refused as error:
            if self._cluster.is_first_hand and not (is_sent and isinstance(error, NoReply)):
                raise NotPromoted(f"{place} was not promoted: {error}") from None
            remedy = "run the same command again, or stop that Redis and run `makoctl promote-standby --force`"
            raise Failed(f"the cluster refuses writes, and {place} may have taken some ({error}); {remedy}") from None

    def settle(self) -> str:
        try:
            self._return_password()
        except Refused as error:
            raise Failed(f"{self.address.place}: {error}") from None
        failure = redis_role.save_role(self.address)
        return failure and f"see that it is no replica after a restart ({failure})"


_BUSY = ("master_sync_in_progress", "loading", "aof_rewrite_in_progress", "rdb_bgsave_in_progress")


def _version(info: dict[str, str]) -> str:
    """Returns the latest of `VERSIONS` that a server reads, or nothing."""
    own = [*map(int, info["redis_version"].split(".")[:2])]
    return max((each for each in VERSIONS if [*map(int, each.split("."))] <= own), default="")
