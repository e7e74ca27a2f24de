"""Deletes the value files that hold little or nothing of use, after moving what is live (docs/adr/0320).

No count of live bytes is kept, so none can be wrong: each visit asks the store about the file's values. A finished file
never gains a pointer, so a value that was found dead stays dead. A file is deleted only when the rows that have
replaced its pointers are synced, and no view that began before is open.
"""

from collections import deque
from collections.abc import Iterator
from contextlib import AbstractContextManager, suppress
from threading import Lock, Thread
from typing import Protocol

from makoredis.base.errors import StorageError
from makoredis.storage.engine import Ops, Rows
from makoredis.storage.value_files import NOTE_TABLE, Appender, Note, ValueFile, ValueFiles, notes_in

KEPT_VISITS = 2
"""A round ends when it has kept so many files of each kind. So all are visited while half as many are written."""
STATE_SHARE, LOG_SHARE, COMPACTED_SHARE = 1 / 2, 1 / 8, 7 / 8
"""A file stays if so much of it is live. The rest of a log's file is about to die, so moving it is rarely of use."""
MOVED_BYTES = 1 << 20
"""About so much is in memory while values are moved."""


class Owner(Protocol):
    """The store whose files are collected."""

    place: str

    def get(self, key: bytes) -> bytes | None: ...

    def scan(self, start: bytes, stop: bytes) -> Iterator[tuple[bytes, bytes]]: ...

    def kept_open(self) -> AbstractContextManager[bool]: ...

    def stored(self, key: bytes) -> bytes | None:
        """Returns a row as LevelDB has it, which may be a pointer."""

    def views_of(self, file: ValueFile) -> set[object]:
        """Returns a token for each open view that began after a file was created."""

    def repoint(self, old: list[Note], pointers: Rows, notes: Ops) -> None:
        """Writes the notes, and the new pointers of those old values that are still live."""

    def forget(self, notes: Ops) -> None:
        """Deletes notes, and syncs that with every earlier write."""


class Collector:
    """Visits the finished files in turn. A failure leaves a file where it is, until its next visit."""

    def __init__(self, rows: Owner, files: ValueFiles, appender: Appender) -> None:
        self.lock = Lock()
        """It is held during each visit."""
        self._rows = rows
        self._files = files
        self._appender = appender
        self._of_log: deque[ValueFile] = deque()
        self._of_state: deque[ValueFile] = deque()
        self._is_wanted = False
        self._thread: Thread | None = None

    def add(self, file: ValueFile | None) -> None:
        """Takes over a finished file. All its notes have to be in the store."""
        if file is not None:
            (self._of_log if file.is_log else self._of_state).append(file)

    def start(self) -> None:
        """Has a thread make a round."""
        self._is_wanted = True
        if (self._of_log or self._of_state) and (self._thread is None or not self._thread.is_alive()):
            self._thread = Thread(target=self._run, name="collector", daemon=True)
            with suppress(RuntimeError):  # no thread is to be had; the next call tries again
                self._thread.start()

    def _run(self) -> None:
        while self._is_wanted:
            self._is_wanted = False
            self.make_round()

    def make_round(self) -> None:
        self._go_through(self._of_log, LOG_SHARE, KEPT_VISITS)
        self._go_through(self._of_state, STATE_SHARE, KEPT_VISITS)

    def compact(self) -> None:
        """Visits all finished files, and leaves little that is dead. It blocks.

        Space may be short, so nothing is moved out of a file that a view would keep beside the copies.
        """
        with self.lock:
            self.add(self._appender.finish())
        for queue in (self._of_log, self._of_state):
            with self.lock:
                files = list(queue)
            for file in files:
                with self.lock:
                    share = 0.0 if self._rows.views_of(file) else COMPACTED_SHARE
                    if file in queue and self._visit(file, share):
                        queue.remove(file)

    def close(self) -> None:
        """For a store that is closed, so that no visit does anything."""
        if self._thread is not None and self._thread.is_alive():
            self._thread.join()
        with self.lock:
            self._appender.finish()

    def _go_through(self, queue: deque[ValueFile], share: float, kept_max: int) -> None:
        for _ in range(len(queue)):
            with self.lock:
                if not (queue and kept_max):
                    return
                file = queue.popleft()
                if not self._visit(file, share):
                    queue.append(file)
                    kept_max -= file.last_views is None

    def _visit(self, file: ValueFile, share: float) -> bool:
        """Deletes a file, unless a share of it is live or a view still needs it. Returns whether it is gone."""
        with self._rows.kept_open() as is_open, suppress(StorageError):
            if is_open and file.last_views is None:
                self._empty(file, share)
            if is_open and file.last_views is not None and not file.last_views & self._rows.views_of(file):
                self._files.delete(file)
                return True
        return False

    def _empty(self, file: ValueFile, share: float) -> None:
        """Moves a file's live values and deletes its notes, unless a share of it is live."""
        rows = self._rows
        notes, live, live_bytes = list(notes_in(rows, file.number)), list[Note](), 0
        for note in notes:
            if note.is_named_by(rows.stored(note.key)):
                live.append(note)
                live_bytes += note.length
                if live_bytes >= share * file.size:
                    return
        self._move(live)
        rows.forget([(NOTE_TABLE + note.place, None) for note in notes])
        file.size, file.ranges, file.last_views = 0, {}, rows.views_of(file)

    def _move(self, live: list[Note]) -> None:
        notes, values, size = list[Note](), Rows(), 0
        for note in live:
            if (value := self._rows.get(note.key)) is not None:  # if it is a newer one, `repoint` leaves it out
                notes.append(note)
                values.append((note.key, value))
                size += len(value)
            if values and (size >= MOVED_BYTES or note is live[-1]):
                if self._appender.is_due():
                    self.add(self._appender.finish())
                self._rows.repoint(notes, *self._appender.append(values))
                notes, values, size = [], [], 0
