"""`makoctl wait-replica`: whether a Redis behind `serve-replicas` has everything, before it takes over.

It publishes a message of its own on the cluster, and listens at the Redis. The message travels in the replication
stream, behind all earlier writes, and arrives as a receipt for them. CLIENT PAUSE WRITE lets it pass.
"""

import secrets
import time
from contextlib import closing, suppress
from typing import cast

import msgspec

from makoredis.base.uptime import monotonic
from makoredis.client.cluster import TRANSIENT_IF_REPEATABLE, ClusterClient
from makoredis.client.info import info_of
from makoredis.client.wire import Address, Failed, NoReply, Outcome, Refused, Wire, shown
from makoredis.copying.archive.archive import report
from makoredis.copying.archive.moments import moment_text
from makoredis.copying.feed.feed import Feed, Subscription
from makoredis.copying.feed.replica_forms import Receipt
from makoredis.copying.loader.takeover_records import check_no_takeover
from makoredis.server.state.standby import RECEIPT_CHANNEL
from resp.replies import Error

POLL_SECONDS = 0.05
REPLY_SECONDS_MIN = 1.0
"""A server has this time for a reply, even when the time for the whole is over."""
NOT_CHECKED = "its values were not compared, and users and parameters are not copied"


def wait_for_replica(cluster: Address, replica: Address, patience_seconds: float) -> Outcome:
    """Raises: Failed if the copy may differ, Refused."""
    deadline = monotonic() + patience_seconds
    if info_of(replica, _left(deadline)).get("role") != "slave":
        raise Failed(f"{replica.place} is not a replica; send it REPLICAOF with the address of `serve-replicas`")
    with closing(Feed(cluster, Subscription(), _left(deadline), report)) as feed:
        feed.check_cluster()
        check_no_takeover(feed.members(), f"the copy at {replica.place} is not complete")
        ts = feed.present_ts()
    receipt = _receipt(cluster, replica, ts, deadline)
    if problems := _problems(replica, receipt, deadline):
        raise Failed(f"the copy at {replica.place} is not complete: {'; '.join(problems)}")
    text = f"{replica.place} has applied every write up to {moment_text(ts)}; {NOT_CHECKED}"
    return {"complete_up_to": moment_text(ts), "text": text}


def _left(deadline: float) -> float:
    return max(REPLY_SECONDS_MIN, deadline - monotonic())


def _receipt(cluster: Address, replica: Address, ts: int, deadline: float) -> Receipt:
    """The message is repeated: one may precede a full copy, or have a timestamp below that of another shard's write."""
    message = secrets.token_hex(16).encode()
    with closing(ClusterClient(cluster)) as client, closing(Wire(replica, _left(deadline))) as wire:
        wire.ask(b"SUBSCRIBE", RECEIPT_CHANNEL)
        while monotonic() < deadline:
            _publish(client, message, _left(deadline))
            wire.set_timeout(_left(deadline))
            time.sleep(POLL_SECONDS)
            for reply in _received(wire):
                with suppress(msgspec.DecodeError):
                    receipt = msgspec.json.decode(reply, type=Receipt)
                    if receipt.message == message and receipt.ts >= ts:
                        return receipt
    link = info_of(replica, _left(deadline)).get("master_link_status")
    raise Failed(f"{replica.place} has not caught up within --timeout (its link is {link}); see `serve-replicas`")


def _publish(client: ClusterClient, message: bytes, seconds: float) -> None:
    """A failure that may pass is left to the next message."""
    client.reply_seconds = seconds
    try:
        client.wire().set_timeout(seconds)
        client.once(lambda wire: wire.ask(b"PUBLISH", RECEIPT_CHANNEL, message))
    except NoReply as error:
        if isinstance(error.cause, TimeoutError):
            raise Failed(f"{client.seed.place} takes no message within --timeout; it may be paused") from None
    except Refused as error:
        if error.code not in TRANSIENT_IF_REPEATABLE:
            raise


def _received(wire: Wire) -> list[bytes]:
    """The messages that come before the reply to a PING, or with it. A Redis that is loading refuses that."""
    replies = wire.ask_all([(b"PING",)])
    return [cast(bytes, each[2]) for each in replies if isinstance(each, list) and each[0] == b"message"]


def _problems(replica: Address, receipt: Receipt, deadline: float) -> list[str]:
    info, problems = info_of(replica, _left(deadline)), list[str]()
    with closing(Wire(replica, _left(deadline))) as wire:
        (selected,) = wire.ask_all([(b"SELECT", b"%d" % (receipt.databases - 1))])
        try:
            known = cast(list[object], wire.ask(b"COMMAND", b"INFO", *map(str.encode, receipt.commands)))
        except Refused as error:
            raise Failed(f"{replica.place} cannot be checked: {error}") from None
    if isinstance(selected, Error):
        problems.append(f"it needs `databases {receipt.databases}`, and has applied writes to the wrong database")
    if missing := [name for name, each in zip(receipt.commands, known) if each is None]:
        problems.append(f"it lacks {', '.join(missing)}, and has dropped the transactions with them")
    if errors := int(info.get("unexpected_error_replies", 0)):
        problems.append(f"{errors:,} commands of a master have failed there since its start or CONFIG RESETSTAT")
    if evicted := int(info.get("evicted_keys", 0)):
        problems.append(f"it has evicted {evicted:,} keys since its start or CONFIG RESETSTAT")
    if info.get("slave_read_only") == "0":
        problems.append("its clients may write (replica-read-only no)")
    if receipt.left_out:
        problems.append(f"--skip-unsupported has left out keys such as {', '.join(map(shown, receipt.left_out))}")
    return problems
