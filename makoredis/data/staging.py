"""Copies a list or stream to another shard a few pages at a time, while it changes (protocol.md, Slot migration).

This is the pre-copy of a live migration (Clark et al., NSDI '05). A page never changes, so the source needs no record
of writes: it remembers which pages the target has, and compares them with the value as it is. Each *pass* sends the
difference. When that is small, the migration's last step locks the key and sends the rest.

The target keeps the *staged* value beside a *stamp*, which names the copy and its last step.
"""

from collections import Counter, deque
from typing import Any

from makoredis.base.record import record
from makoredis.data import paging, parts
from makoredis.data.effects import Effect, MoveValue, SetDeadline, StageElements, StageGroups, StageValue
from makoredis.data.encoding import encode_value
from makoredis.data.encoding_stream import encode_node
from makoredis.data.keyspace import Keyspace
from makoredis.data.paging import Paged
from makoredis.data.slot_table import SLOT_TABLE_DB
from makoredis.data.values import Stream
from makoredis.data.values.list_blocks import elements_of, length_of
from makoredis.data.values.page import Page
from makoredis.data.values.stream_node import Node

STEP_BYTES = 512 << 10
"""About what one step sends. A value of no more goes whole."""
LAST_STEPS = 4
"""The last step may be so many times as large: writers go on until it has its locks."""

Stamp = tuple[int, int, int]
"""The source's process, the number of its copy, and the number of a step from 1."""


def stamp_key(name: bytes) -> bytes:
    return name + b":stamp"


def dropped(name: bytes) -> list[Effect]:
    return [StageValue(name, b""), StageValue(stamp_key(name), b"")]


@record
class _Edit:
    """Replaces `count` elements at an index by those of a run, if there is one."""

    at: int
    count: int
    run: Any
    size: int


class Copy:
    """The source's side of one staged value.

    Attributes:
        name: of the value at the target.
        stamp: of the last step that was made.
        unconfirmed: that step, until the target has it.
        missing_bytes: what the target lacks, as of the pass under way.
    """

    def __init__(self, db: int, key: bytes, kind: type[Any], name: bytes, process: int, number: int) -> None:
        self.db, self.key, self.kind, self.name = db, key, kind, name
        self.stamp: Stamp = (process, number, 0)
        self.unconfirmed: list[Effect] = []
        self.missing_bytes = 0
        self._pages: list[Page] = []
        """What the target has when this pass is over. They stay on the disk until the next one begins."""
        self._edits: deque[_Edit] = deque()

    def is_valid(self) -> bool:
        """Returns False if the copy cannot be completed, and has to begin again."""
        return True

    def step_weight(self) -> float:
        """Returns the share of a full step that the unconfirmed one counts for."""
        return 1.0

    def is_between_passes(self) -> bool:
        return not self._edits and not self.unconfirmed

    def begin_pass(self, value: Paged) -> None:
        """Plans the next pass, unless the last step can send the rest."""
        runs = paging.pages_of(value)
        self.missing_bytes = sum([edit.size for edit in _difference(self._pages, runs)])
        if not self.is_nearly_done():
            pages = [run for run in runs if type(run) is Page]
            self._edits, self._pages = deque(_difference(self._pages, pages)), pages

    def is_nearly_done(self) -> bool:
        return self.stamp[2] > 0 and self.missing_bytes <= STEP_BYTES and self.is_between_passes()

    def make_step(self) -> None:
        """The next one of this pass, unless one is `unconfirmed`. Raises: Unreadable."""
        if self.unconfirmed or not self._edits:
            return
        process, number, step = self.stamp
        effects: list[Effect] = [] if step else [StageValue(self.name, encode_value(self.kind()))]
        size = count = 0
        for edit in self._edits:
            effects.append(self._effect(edit))
            size, count = size + edit.size, count + 1
            if size >= STEP_BYTES:
                break
        for _ in range(count):  # not before, because a read may fail
            self._edits.popleft()
        self.stamp, self.unconfirmed = (process, number, step + 1), effects
        self.missing_bytes -= size

    def last_step(self, value: object, deadline_ms: int) -> list[Effect] | None:
        """What makes the staged value this one, and the key's. None if that takes another pass. Raises: Unreadable."""
        if not isinstance(value, Paged) or type(value) is not self.kind or not self.is_between_passes():
            return None
        edits = _difference(self._pages, paging.pages_of(value))
        if sum([edit.size for edit in edits]) > LAST_STEPS * STEP_BYTES:
            return None
        effects = [self._effect(edit) for edit in edits]
        if isinstance(value, Stream):
            effects.append(StageGroups(self.name, encode_value(value.without_entries())))
        db, key = self.db, self.key
        return [*effects, MoveValue(db, key, SLOT_TABLE_DB, self.name), SetDeadline(db, key, deadline_ms)]

    def _effect(self, edit: _Edit) -> Effect:
        run = edit.run
        if type(run) is Page:
            part = run.content.encoded()
        elif type(run) is Node:
            part = parts.of_nodes([encode_node(run)])
        else:
            part = b"" if run is None else parts.of_elements(elements_of(run))
        return StageElements(self.name, edit.at, edit.count, part)


def _difference(had: list[Page], runs: list[Any]) -> list[_Edit]:
    """The edits that turn some pages into these runs. Each gap is emptied first, so a stream's nodes stay in order."""
    places = {id(page): place for place, page in enumerate(had)}
    edits: list[_Edit] = []
    added: list[_Edit] = []
    at = gap_at = passed = 0
    for run in [*runs, None]:
        place = len(had) if run is None else places.get(id(run), -1)
        count = 0 if run is None else run.count if type(run) is Node else length_of(run)
        if run is not None and place < passed:
            added.append(_Edit(at, 0, run, paging.run_bytes(run)))
        else:
            if place > passed:
                edits.append(_Edit(gap_at, sum([page.count for page in had[passed:place]]), None, 0))
            edits += added
            added, gap_at, passed = [], at + count, place + 1
        at += count
    return edits


class Outgoing:
    """What a shard's leader knows of the keys that are slow to leave, or cannot.

    Attributes:
        copies: of the values at the position that goes next.
        stuck: by position, the database and key that keep it here, and why.
        unreadable: those positions at which a read has failed.
        restarts: by database and key, how many of its copies have had to begin again.
        delay: why the copies make no progress; empty if they do.
    """

    def __init__(self) -> None:
        self.target = 0
        self.copies: list[Copy] = []
        self.stuck: dict[int, tuple[int, bytes, str]] = {}
        self.unreadable: list[int] = []
        self.restarts: Counter[tuple[int, bytes]] = Counter()
        self.delay = ""

    def notes(self) -> list[tuple[int, bytes, str, int]]:
        """Database, key, why it is still here, and the bytes that its copy lacks."""
        reason = self.delay or "it is being copied in parts"
        copied = [(copy.db, copy.key, reason, copy.missing_bytes) for copy in self.copies]
        return [(db, key, why, 0) for db, key, why in self.stuck.values()] + copied


def outgoing(space: Keyspace) -> Outgoing:
    if not isinstance(space.outgoing, Outgoing):
        space.outgoing = Outgoing()
    return space.outgoing
