"""Long messages between nodes: they go in pieces, and what is short passes between these.

A value of 100 MB takes half a minute over 30 Mbit/s. Were it one frame, heartbeats, leases and everybody's small
requests would wait behind it. So each link has *lanes* beside its queue: a lane has what must arrive in order, such as
the log of a shard or the requests of one client, and the lanes take turns, piece by piece.

No long value need go the same way twice. One can be sent *ahead*, in a lane of its own, before it is in any message;
and one that a client of another node has sent is *lent* by that node. The message that has it later leaves it out, and
says what belongs into the gap. That happens once; what several messages will have, to and fro, is *kept* until it is
forgotten. No number of a value is ever used again, so that what is late on one connection cannot mean what has come on
another. What is missing nevertheless ends the connection, and is sent whole on the next one.

A piece is a frame of its own: `PIECE`, a `PieceHead`, and its bytes.
"""

from collections import deque
from collections.abc import Callable, Hashable, Iterator, Sequence
from io import BytesIO
from typing import Final
from zlib import crc32

import msgspec

from makoredis.base.record import Wire, field, wire_decoder, wire_encode
from resp.encode import encode_command_ending

PIECE = b"piece"
"""How a frame begins that is one. No message does."""
PIECE_BYTES: Final = 64 * 1024
"""Whatever is longer goes in pieces. Others wait for one at most: 26 ms at 20 Mbit/s."""

AHEAD_BYTES: Final = 1024 * 1024
"""Longer values go ahead, or are lent."""
LONG_BEGINS = b"\xc6"
"""How MessagePack begins bytes, with their length in four bytes."""
BEGINNING_BYTES = 4096
"""By so much of it a value is looked for; and within so much of a string those within it."""

DUMP_AROUND = (6, 10)
"""What a string has before it and behind it in the form that RESTORE takes."""

Bytes = bytes | memoryview
Gap = tuple[int, int, int, int]
"""An offset into what was sent, the number of a value, and from where to where in that. A number below 0 is the
receiver's own: of what it has lent."""


class PieceHead(Wire):
    """What belongs to which message."""

    number: int
    """Of the message, on this connection."""
    left: int
    """How much of it is still to come."""
    is_value: bool = False
    """Whether it is no message but a value. Without any bytes: it is not wanted any more."""
    gaps: list[Gap] = field(default_factory=list)
    """With a message's last piece: what belongs where."""
    is_lent: bool = False
    """Whether a value may be left out when it is sent back."""
    is_kept: bool = False
    """Whether that is so for all messages, both ways, until it is not wanted any more."""
    checksum: int = 0
    """With gaps: the CRC-32 of the whole message. Other bytes in a gap would make replicas differ for good."""


_decode_head = wire_decoder(PieceHead)


class _Parcel:
    """A message or a value on its way."""

    __slots__ = ("checksum", "due", "gaps", "is_kept", "is_lent", "is_value", "left", "number", "parts")

    def __init__(self, number: int, parts: list[Bytes], due: float) -> None:
        self.number = number
        self.parts = deque([memoryview(part) for part in parts])
        self.left = sum(map(len, parts))
        self.due = due
        self.is_value = self.is_lent = self.is_kept = False
        self.gaps: list[Gap] = []
        self.checksum = 0

    def cut(self) -> bytes:
        """The next piece, as a frame."""
        part = self.parts.popleft()
        data = part[:PIECE_BYTES]
        if len(data) < len(part):
            self.parts.appendleft(part[PIECE_BYTES:])
        self.left -= len(data)
        gaps = [] if self.left else self.gaps
        head = PieceHead(self.number, self.left, self.is_value, gaps, self.is_lent, self.is_kept, self.checksum)
        return encode_command_ending([PIECE, wire_encode(head)], data)


class Lanes:
    """What is to leave in pieces, for one peer."""

    def __init__(self, numbers: Iterator[int]) -> None:
        """
        Args:
            numbers: for messages and values; all lanes of a process share them.
        """
        self.by_name: dict[Hashable, deque[_Parcel]] = {}
        """In the order of their turns; none is empty."""
        self.bytes = 0
        """In all of them."""
        self.values: dict[int, bytes] = {}
        """What was sent ahead and is in no message yet, by its number."""
        self.lent: dict[int, memoryview] = {}
        """What the peer may leave out when it sends it back."""
        self.kept: dict[int, bytes] = {}
        """What either may leave out."""
        self._numbers = numbers

    def put_ahead(self, value: bytes, due: float, *, is_kept: bool = False) -> int:
        """Sends a value that a message will have, or several if it is kept. Returns its number."""
        parcel = self._parcel([value], due)
        parcel.is_value, parcel.is_kept = True, is_kept
        (self.kept if is_kept else self.values)[parcel.number] = value
        self._append(_lane_of_value(parcel.number), parcel)
        return parcel.number

    def put_and_lend(self, name: Hashable, message: bytes, due: float) -> None:
        """Like `put_with_gaps`, but what is long in the message is lent to the peer."""
        name = self._own_if_none(name)
        view, end = memoryview(message), 0
        parts: list[Bytes] = []
        gaps: list[Gap] = []
        for at, size in long_strings(message):
            parcel = self._parcel([view[at : at + size]], due)
            parcel.is_value = parcel.is_lent = True
            self.lent[parcel.number] = view[at : at + size]
            self._append(name, parcel)
            parts.append(view[end:at])
            gaps.append((sum(map(len, parts)), parcel.number, 0, size))
            end = at + size
        self._append_with_gaps(name, self._parcel([*parts, view[end:]], due), gaps, message)

    def put_with_gaps(self, name: Hashable, head: bytes, payload: bytes, due: float, here: "Assembly") -> None:
        """Has a message leave behind all others of its lane. What the peer has of its payload is left out.

        Args:
            name: None: it has a lane of its own.
            head, payload: they are one message, and are not copied.
            due: before this, monotonic seconds, nothing of it may leave.
            here: what has come from that peer.
        """
        name = self._own_if_none(name)
        kept = [(number, value) for number, value in self.kept.items() if self.has_left(number)]
        kept += [(-number, value) for number, value in here.kept.items()]
        places = [(*place, number) for number, value in kept for place in _find_all(payload, value)]
        if head:  # an entry of the log, for which the others were sent
            known = [*self.values.items(), *((-number, value) for number, value in here.borrowed.items())]
            places += [(*place, number) for number, value in known if (place := _find(payload, value)) is not None]
        parts: list[Bytes] = [head]
        gaps: list[Gap] = []
        end = 0
        for at, start, stop, number in sorted(places):
            if at < end:
                continue
            parts.append(payload[end:at])
            gaps.append((sum(map(len, parts)), number, start, stop))
            end = at + stop - start
            (self.values if number > 0 else here.borrowed).pop(abs(number), None)
            for parcel in self.by_name.pop(_lane_of_value(number), ()):  # what is not there yet has to come before
                self.by_name.setdefault(name, deque()).append(parcel)
        parts.append(memoryview(payload)[end:])
        self._append_with_gaps(name, self._parcel(parts, due), gaps, head, payload)

    def has_left(self, number: int) -> bool:
        """Whether all of a value that was sent ahead is on its way."""
        return _lane_of_value(number) not in self.by_name

    def forget(self, number: int) -> None:
        """A value will not be in any message.

        Args:
            number: below 0: of one that the peer has lent.
        """
        self.values.pop(number, None)
        self.kept.pop(number, None)
        for parcel in self.by_name.pop(_lane_of_value(number), ()):
            self.bytes -= parcel.left
        parcel = _Parcel(number, [b""], 0.0)
        parcel.is_value = True
        self._append(_lane_of_value(number), parcel)

    def take_back(self, number: int) -> Bytes | None:
        """What the peer has left out of a message, because it is from here."""
        return self.kept.get(number) or self.lent.pop(number, None)

    def _own_if_none(self, name: Hashable) -> Hashable:
        return ("one", next(self._numbers)) if name is None else name

    def _parcel(self, parts: Sequence[Bytes], due: float) -> _Parcel:
        return _Parcel(next(self._numbers), [part for part in parts if part], due)

    def _append_with_gaps(self, name: Hashable, parcel: _Parcel, gaps: list[Gap], *whole: bytes) -> None:
        """
        Args:
            whole: the message with what is left out.
        """
        if gaps:
            parcel.gaps = gaps
            for part in whole:
                parcel.checksum = crc32(part, parcel.checksum)
        self._append(name, parcel)

    def _append(self, name: Hashable, parcel: _Parcel) -> None:
        self.by_name.setdefault(name, deque()).append(parcel)
        self.bytes += parcel.left

    def take(self, now: float) -> bytes | None:
        """The next piece as a frame, if one may leave."""
        for name, parcels in self.by_name.items():
            parcel = parcels[0]
            if parcel.due > now:
                continue
            del self.by_name[name]
            before = parcel.left
            frame = parcel.cut()
            self.bytes -= before - parcel.left
            if not parcel.left:
                parcels.popleft()
            if parcels:
                self.by_name[name] = parcels
            return frame
        return None

    def buffers(self) -> Iterator[Bytes]:
        """What it keeps in memory. Lanes to other peers may have the same objects."""
        for values in (self.values, self.lent, self.kept):
            yield from values.values()
        for parcels in self.by_name.values():
            for parcel in parcels:
                yield from parcel.parts

    def unfinished(self) -> list[int]:
        """Returns the number of each lane's first message. The values that precede a message count as part of it."""
        lanes = self.by_name.values()
        return [next((parcel for parcel in lane if not parcel.is_value), lane[0]).number for lane in lanes]

    def longest(self) -> int:
        """What is left of the longest message."""
        return max([parcel.left for parcels in self.by_name.values() for parcel in parcels], default=0)

    def next_due(self) -> float:
        """Before when nothing may leave. There has to be something."""
        return min([parcels[0].due for parcels in self.by_name.values()])


def _lane_of_value(number: int) -> Hashable:
    return "value", number


def _find_all(payload: bytes, value: bytes) -> Iterator[tuple[int, int, int]]:
    """All places of a value: the shard that it moves to has it in its log twice."""
    place = _find(payload, value)
    while place is not None:
        yield place
        place = _find(payload, value, place[0] + place[2] - place[1])


def _find(payload: bytes, value: bytes, since: int = 0) -> tuple[int, int, int] | None:
    """Where a payload has a long value, and from where to where in that; None: nowhere, or not where it is first looked
    for."""
    for before, behind in ((0, 0), DUMP_AROUND):
        at = payload.find(value[before:BEGINNING_BYTES], since)
        if at >= 0:
            inner = value[before : len(value) - behind]  # a copy only if there is something around it
            return (at, before, before + len(inner)) if payload.startswith(inner, at) else None
    return None


def long_strings(message: bytes) -> Iterator[tuple[int, int]]:
    """Where a message has long strings, and how long they are; of those within each other the innermost.

    They are found by how MessagePack begins them. What only looks like one is sent like one, which does no harm.
    """
    end, size_all = 0, len(message)
    while found := _next_long(message, end, size_all, size_all):
        at, size = found
        while found := _next_long(message, at, at + BEGINNING_BYTES, at + size):
            at, size = found
        yield at, size
        end = at + size


def _next_long(message: bytes, start: int, stop: int, end: int) -> tuple[int, int] | None:
    """The first that begins between `start` and `stop` and ends before `end`."""
    at = message.find(LONG_BEGINS, start, stop)
    while at >= 0:
        size = int.from_bytes(message[at + 1 : at + 5], "big")
        if AHEAD_BYTES < size <= end - at - 5:
            return at + 5, size
        at = message.find(LONG_BEGINS, at + 1, stop)
    return None


class Assembly:
    """What has come in pieces from one peer."""

    def __init__(self, take_back: Callable[[int], Bytes | None]) -> None:
        """
        Args:
            take_back: as that of the lanes to the same peer.
        """
        self.borrowed: dict[int, bytes] = {}
        """Long values in messages of the peer, which it has as well, by its numbers."""
        self.lately_borrowed: list[int] = []
        """Those of the last message."""
        self.kept: dict[int, bytes] = {}
        """Values that either may leave out."""
        self._take_back = take_back
        self._pieces: dict[int, BytesIO] = {}
        """Each grows in place and is handed out without a copy. A list of pieces would leave its size in the heap."""
        self._values: dict[int, bytes] = {}

    def buffers(self) -> Iterator[Bytes]:
        """What it keeps in memory. The views have to be dropped before the next piece is taken."""
        for values in (self.borrowed, self.kept, self._values):
            yield from values.values()
        for pieces in self._pieces.values():
            yield pieces.getbuffer()

    def unfinished(self) -> list[int]:
        """Returns the numbers of the messages and values of which only some pieces have come."""
        return list(self._pieces)

    def take(self, frame: list[bytes]) -> bytes | None:
        """Keeps a piece. Returns the message that it was the last one of, if so.

        Raises: msgspec.DecodeError.
        """
        head = _decode_head(frame[1])
        if head.is_value and not frame[2]:
            self._pieces.pop(head.number, None)
            self._values.pop(head.number, None)
            self.borrowed.pop(head.number, None)
            self.kept.pop(head.number, None)
            self._take_back(-head.number)
            return None
        pieces = self._pieces.setdefault(head.number, BytesIO())
        pieces.write(frame[2])
        if head.left:
            return None
        del self._pieces[head.number]
        if head.is_value:
            place = self.kept if head.is_kept else self.borrowed if head.is_lent else self._values
            place[head.number] = pieces.getvalue()
            return None
        self.lately_borrowed = []
        return self._fill(pieces.getvalue(), head) if head.gaps else pieces.getvalue()

    def _fill(self, sent: bytes, head: PieceHead) -> bytes:
        parts: list[Bytes] = []
        end = 0
        for at, number, start, stop in head.gaps:
            parts += [sent[end:at], memoryview(self._find(number))[start:stop]]
            end = at
        whole = b"".join([*parts, sent[end:]])
        if crc32(whole) != head.checksum:
            raise msgspec.DecodeError("what was left out is not what is here")
        return whole

    def _find(self, number: int) -> Bytes:
        if number in self.borrowed:
            self.lately_borrowed.append(number)
            return self.borrowed[number]
        value: Bytes | None = self.kept.get(number) or self._values.pop(number, None)
        if number < 0:
            value = self._take_back(-number)
        if value is None:
            raise msgspec.DecodeError("it leaves out what is not here")
        return value
