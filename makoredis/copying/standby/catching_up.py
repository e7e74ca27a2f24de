"""What `follow` and a switchover both do with the source's feed: resume it, and apply it up to a timestamp."""

from collections.abc import Iterator
from contextlib import suppress

from makoredis.base.uptime import monotonic
from makoredis.client.wire import Address
from makoredis.copying.archive.archive import report
from makoredis.copying.feed.core_types import Command
from makoredis.copying.feed.feed import SET_TAKEOVERS, Change, Feed, Lost, Subscription, Unreachable
from makoredis.copying.feed.position import parse_position
from makoredis.copying.standby.writer import Writer
from makoredis.server.transfer.standby_position import POSITION_KEY


def open_feed(source: Address, consumer: str, log_bytes: int, patience_seconds: float, *, keeps_user: bool) -> Feed:
    """Returns a standby's feed, which has every key but the source's own position."""
    subscription = Subscription(consumer, (), log_bytes, hidden=POSITION_KEY, keeps_user=keeps_user, has_takeovers=True)
    return Feed(source, subscription, patience_seconds, report)


def places_of(feed: Feed) -> list[str]:
    """Returns the addresses of the source's nodes that are stored with a position. A Unix socket is none."""
    return [each.place for each in feed.members() if each.port]


def history_of(position: str) -> str:
    """Returns a valid position's history. It is newer than the mark's if a standalone source has grown since."""
    with suppress(ValueError):
        return parse_position(position)[1].history
    return ""


def resume(feed: Feed, source: Address, writer: Writer) -> None:
    """Starts a feed at the position that a writer has taken over. Raises: Lost, and what the feed raises."""
    if not writer.position:
        raise Lost("the standby has no position")
    feed.add_members(map(source.at, writer.places))
    try:
        feed.start(writer.position)
    except ValueError as error:
        raise Lost(str(error)) from None


def changes_up_to(feed: Feed, ts: int) -> Iterator[list[Change]]:
    """Polls until the feed has passed a timestamp. Raises: Unreachable if it stands still for its patience."""
    deadline = monotonic() + feed.patience_seconds
    while feed.ts < ts:
        before = feed.ts
        yield feed.poll(until_ts=ts)
        if feed.ts > before:
            deadline = monotonic() + feed.patience_seconds
        elif monotonic() > deadline:
            raise Unreachable("some shard has no majority")


def apply_up_to(feed: Feed, writer: Writer, ts: int) -> None:
    """Applies the changes up to exactly that timestamp, and stores the position."""
    for changes in changes_up_to(feed, ts):
        writer.apply(changes)
    writer.commit([], feed.position)


def commands_up_to(feed: Feed, ts: int) -> Iterator[Command]:
    """Yields what the source has written behind the feed's position, without applying it."""
    for changes in changes_up_to(feed, ts):
        for change in changes:
            yield from (each for each in change.commands if each[0] != SET_TAKEOVERS)
