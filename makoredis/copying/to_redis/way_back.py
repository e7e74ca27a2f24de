"""Makes a Redis the replica of a cluster, and then cuts over to it (docs/adr/0220).

The cluster's mark is all the state. While it has no successor, the Redis was not promoted, and the cluster may go on.
Once it has one, only the Redis may take writes. So a repeated command begins again, or finishes.
"""

from contextlib import closing
from math import inf

from makoredis.base.uptime import monotonic
from makoredis.client.wire import Address, Failed, Outcome, Refused
from makoredis.copying import protection
from makoredis.copying.archive.archive import report
from makoredis.copying.cutover.sentinels import Sentinels
from makoredis.copying.cutover.steps import LEASE_MS, Cutover
from makoredis.copying.cutover.users import check_logins
from makoredis.copying.feed.replica_check import wait_for_replica
from makoredis.copying.feed.replicas import serving
from makoredis.copying.loader.load import ending_with
from makoredis.copying.to_redis.new_redis import NewRedis, Options
from makoredis.copying.to_redis.old_cluster import OldCluster

CLOSE_SECONDS = 1.0
"""The pause begins after a catch-up that took no longer than this, or no less than the one before."""


def go_back(cluster: Address, redis: Address, sentinel: Address | None, options: Options) -> Outcome:
    """Raises: Failed, Refused, OSError."""
    old = OldCluster(cluster, sentinel, options.patience_seconds)
    with closing(NewRedis(redis, old, options)) as new:
        cutover = Cutover(old, new, old.sentinels)
        cutover.check()
        if old.has_successor:
            return _outcome(cutover, old.sentinels, cutover.finish())
        _check_protection(old, redis)
        new.prepare()
        cutover.begin()
        try:
            with serving(cluster, new.serving, new.listener) as check_serving:
                try:
                    old.resume()
                    new.follow(check_serving)
                    _hand_over(cutover, old, new, options.patience_seconds)
                except BaseException:
                    with ending_with(cutover.undo()):
                        check_serving()
                        raise
                return _outcome(cutover, old.sentinels, cutover.finish())
        finally:
            cutover.close()


def _check_protection(old: OldCluster, redis: Address) -> None:
    theirs = protection.default_user(old.address)
    if protection.has_protection(theirs) and protection.is_exposed(theirs, protection.default_user(redis)):
        remedy = "run `CONFIG SET requirepass PASSWORD` there, and put that password into REDISCLI_AUTH"
        raise Failed(f"{redis.place} needs no password, so anybody could do there what the cluster forbids; {remedy}")
    if old.moves_clients:
        remedy = "give it there the rules and passwords that `ACL LIST` shows at the cluster"
        check_logins(old.members, redis, remedy)


def _hand_over(cutover: Cutover, old: OldCluster, new: NewRedis, patience_seconds: float) -> None:
    """Does all that takes long before the pause. Returns when the Redis is the cluster's successor."""
    seconds = inf
    while True:
        began, before = monotonic(), seconds
        wait_for_replica(old.address, new.address, patience_seconds)
        if (seconds := monotonic() - began) < CLOSE_SECONDS or before <= seconds < LEASE_MS / 3000:
            break
        if seconds > before:
            report("warning", f"waiting for a lower load, because {new.address.place} is {seconds:.0f} s behind")
    cutover.check()
    _check_protection(old, new.address)
    new.check_room()
    wait_for_replica(old.address, new.address, patience_seconds)
    old.destination, successor = cutover.destination.place, new.identity()
    cutover.pause()
    cutover.demote()
    try:
        wait_for_replica(old.address, new.address, LEASE_MS / 1000)
    except Refused as error:
        raise Failed(f"{new.address.place} has not confirmed the last writes: {error}") from None
    old.name_successor(successor)


def _outcome(cutover: Cutover, sentinels: Sentinels | None, done: str) -> Outcome:
    place = cutover.destination.place
    text = f"{place} has every acknowledged write, and is the master; {done}"
    return {"master": place, "master_name": None if sentinels is None else sentinels.name, "text": text}
