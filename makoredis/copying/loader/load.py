"""The two passes of a load: `inspect` and `check` change nothing, and `write` follows them."""

import signal
import sys
import threading
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import contextmanager
from enum import Enum, auto
from functools import cached_property
from itertools import islice
from typing import cast

from makoredis.base.ids import SLOT_COUNT
from makoredis.client.progress import Progress
from makoredis.client.wire import BATCH_KEYS, Failed, Refused, Words, error_text, shown
from makoredis.commands.dump import KEY_EXISTS
from makoredis.copying.loader.bulk import OPEN_GROUPS_MAX, Item, entries_of, gathered, groups_of
from makoredis.copying.loader.capacity import Capacity
from makoredis.copying.loader.copy_mark import is_empty
from makoredis.copying.loader.evictions import Evictions
from makoredis.copying.loader.requests import LENGTHS, content_bytes, requests_of
from makoredis.copying.loader.sizes import Sizes
from makoredis.copying.loader.target import APPENDS, Occupied, Request, Target
from makoredis.data import blocks
from makoredis.data.rdb.file import Entry
from makoredis.data.slots import slot_of
from makoredis.data.values import List, Stream, Value
from resp.replies import Error, Reply

BATCH_BYTES = 512 << 10
"""Half of the least that `proto-max-bulk-len` and `client-query-buffer-limit` can be. A larger request goes alone."""
REQUEST_BYTES_MAX = 2_800_000_000
"""What a log entry takes."""
WHOLE_BYTES_MAX = 32 << 20
WHOLE_LENGTH_MAX = 500_000
"""A value with more bytes, or a collection with more elements, is sent in pieces."""
PAGED_SHARE, PAGED_BYTES_MIN = 16, 1 << 20
"""So is a list or stream above 1/N of `maxmemory`, if the target has cold values."""
RESTRICTED_FACTOR = 12
"""Pieces need more commands than RESTORE, so a user who may lack some gets them only for so much larger values."""
LOAD = b"MAKO.LOAD"
LOAD_WEIGHT = 2
"""A block counts for this multiple of its bytes in a batch, because it has many keys for them."""
_PROBE_ERROR = b"ERR Invalid TTL"


class Existing(Enum):
    """What becomes of the keys that the target has."""

    FLUSHED = auto()
    """It has none when the writes begin."""
    OVERWRITTEN = auto()
    KEPT = auto()
    REFUSED = auto()


class Load:
    """Methods raise Failed with a remedy, and Refused."""

    def __init__(self, target: Target, existing: Existing) -> None:
        self.target = target
        self.total = 0
        self.present = 0
        """How many of the inspected keys the target has; not counted if they are flushed."""
        self.first_present: Entry | None = None
        self.written = 0
        self.sizes = Sizes()
        self.eviction_warning = ""
        """Set by `check` if the keys fill a flushed cache, which may then evict some."""
        self._existing = existing
        self._takes_blocks = bool(target.facts["takes_blocks"])
        self._is_restricted = bool(target.facts["is_restricted"])
        self._databases: set[int] = set()
        self._key_of_slot: dict[int, bytes] = {}
        self._new_in_pieces: set[tuple[int, bytes]] = set()
        """Keys that the target lacked. If one exists when its RESTORE is repeated, the first attempt has created it."""
        self._skipped: tuple[int, bytes] | None = None
        """The last key that was kept, whose pieces must not be added to it."""
        self._evictions: Evictions | None = None
        """These are watched if keys of a cache are overwritten, because their growth is not known beforehand."""
        self._watched: list[Request] = []
        """These commands then count the written keys."""
        self.unfinished = ""
        """The key whose pieces are being written, if another attempt would keep it as it is."""

    @property
    def _replaces(self) -> bool:
        return self._existing in (Existing.FLUSHED, Existing.OVERWRITTEN)

    def refuse_existing(self) -> None:
        """Makes the second pass fail at a key that exists, instead of overwriting it."""
        self._existing = Existing.REFUSED

    def gathered(self, entries: Iterable[Entry], *, by_slots: bool = False) -> Iterable[Item]:
        """Returns keys of any order as they are best checked, or `by_slots` as they are best sent.

        Cold values go into no pages, and a first start with them has no room for a large window.
        """
        if not self._takes_blocks:
            return entries
        if by_slots and not self._cold_limit:
            return gathered(entries, groups_of(self._shard_of_slot), OPEN_GROUPS_MAX)
        return gathered(entries, self._shard_of_slot if self._has_shards else [])

    def requests(self, items: Iterable[Item]) -> Iterator[Request]:
        """Yields the commands that create some keys."""
        mode = b"REPLACE" if self._replaces else b"NX"
        for item in self._as_taken(items):
            if isinstance(item, Entry):
                yield from self._requests_of(item)
                continue
            for bulk in item.by_shard(self._shard_of_slot) if self._has_shards else [item]:
                values = blocks.block_of([b""] * len(bulk.keys), bulk.values, bulk.deadlines).encode()
                yield bulk.db, (LOAD, mode, values, *bulk.keys)

    def _as_taken(self, items: Iterable[Item]) -> Iterable[Item]:
        """For a user without MAKO.LOAD, every key is a RESTORE."""
        return items if self._takes_blocks else entries_of(items)

    @cached_property
    def _shard_of_slot(self) -> list[int]:
        """It may be outdated, or all 0 if the user may not ask. A command for several shards is only slower."""
        found = [0] * SLOT_COUNT
        for number, runs in enumerate(Capacity(self.target).shards):
            for run in runs:
                found[run.start : run.stop] = [number] * len(run)
        return found

    @cached_property
    def _has_shards(self) -> bool:
        return any(self._shard_of_slot)

    def _requests_of(self, entry: Entry) -> Iterator[Request]:
        """The same in both passes."""
        return requests_of(entry, is_split=self._is_split(entry.value))

    def _is_split(self, value: Value) -> bool:
        factor = RESTRICTED_FACTOR if self._is_restricted else 1
        if isinstance(value, bytes | bytearray):
            return len(value) > factor * WHOLE_BYTES_MAX and len(value) <= self._string_bytes_max
        if len(value) > factor * WHOLE_LENGTH_MAX or (size := content_bytes(value)) > factor * WHOLE_BYTES_MAX:
            return True
        may_be_paged = isinstance(value, List | Stream) and size > PAGED_BYTES_MIN and not self._is_restricted
        return may_be_paged and 0 < self._cold_limit < PAGED_SHARE * size

    @cached_property
    def _cold_limit(self) -> int:
        """A node has several copies of a RESTORE at once, but pages out pieces as they come."""
        return Capacity(self.target).cold_limit()

    @cached_property
    def _string_bytes_max(self) -> int:
        """What SETRANGE may make on every node; 0 if that is unknown."""
        return Capacity(self.target).least("proto-max-bulk-len")

    # -- the first pass

    def inspect(self, items: Iterable[Item]) -> None:
        """Takes note of keys, and checks the rights to them. May be called several times."""
        remaining = (entry for item in self._as_taken(items) for entry in self._left_of(item))
        while batch := list(islice(remaining, BATCH_KEYS)):
            for db in {entry.db for entry in batch} - self._databases:
                self._check_database(db)
            commands = [words for entry in batch for words in self._rehearsal(entry)]
            if self._is_restricted or not self.total or len(commands) > len(batch):
                self.target.rehearse(commands)
            for entry, is_present in zip(batch, self._presence(batch)):
                slot = slot_of(entry.key)
                self._key_of_slot.setdefault(slot, entry.key)
                if is_present:
                    self.present += 1
                    self.first_present = self.first_present or entry
                else:
                    self.sizes.add(slot, entry.key, entry.value, entry.deadline_ms)
                    if self._existing is Existing.KEPT and self._is_split(entry.value):
                        self._new_in_pieces.add((entry.db, entry.key))
            self.total += len(batch)

    def _left_of(self, item: Item) -> list[Entry]:
        """Inspects a bulk that the target has no key of. Returns the keys that have to be inspected one by one."""
        if isinstance(item, Entry):
            return [item]
        if item.db not in self._databases:
            self._check_database(item.db)
        if self._is_restricted or not self.total:
            self.target.rehearse([(LOAD, b"NX", b"", *item.keys)])
        if not self._has_none and self.target.send([(item.db, (b"EXISTS", *item.keys))]) != [0]:
            return item.entries()
        slots = [*map(slot_of, item.keys)]
        if len(self._key_of_slot) < SLOT_COUNT:
            self._key_of_slot.update(zip(slots, item.keys))
        self.sizes.add_small(slots, item.keys, item.values, item.deadlines)
        self.total += len(slots)
        return []

    @cached_property
    def _has_none(self) -> bool:
        """Whether no key has to be looked for. One that a client writes from now on is met by the second pass."""
        return self._existing is Existing.FLUSHED or is_empty(self.target)

    def _check_database(self, db: int) -> None:
        self.target.check_database(db)
        self._databases.add(db)

    def _rehearsal(self, entry: Entry) -> list[Words]:
        """One of each command that a key needs. A large key's requests are made on trial."""
        commands: dict[bytes, Words] = {b"RESTORE": (b"RESTORE", entry.key, b"0", b"")}
        if len(entry.key) + content_bytes(entry.value) > BATCH_BYTES // 4 or self._is_split(entry.value):
            for words in (words for _, words in self._requests_of(entry) if words[0] not in LENGTHS.values()):
                commands.setdefault(words[0], (*words[:2], *(b"" for _ in words[2:6])))
                size = sum(map(len, words))
                if size > REQUEST_BYTES_MAX:
                    raise Failed(f"{shown(entry.key)} takes {size:,} bytes, more than one transaction may write")
        return list(commands.values())

    def _presence(self, batch: list[Entry]) -> list[bool]:
        if self._existing is Existing.FLUSHED:
            return [False] * len(batch)
        replies = self.target.send([(entry.db, (b"EXISTS", entry.key)) for entry in batch])
        for reply in replies if self._existing is not Existing.OVERWRITTEN else ():
            if isinstance(reply, Error):
                raise Failed(self.target.explained(error_text(reply)))
        return [reply == 1 for reply in replies]

    def check(self, commands: Sequence[Words]) -> Capacity:
        """Checks what concerns all keys, and the other commands that will be sent."""
        target = self.target
        target.rehearse(commands)
        capacity = Capacity(target)
        flushes = self._existing is Existing.FLUSHED
        if shortage := capacity.shortage(self.sizes, {}, flushes=flushes):
            if not flushes or capacity.shortage(self.sizes, {}, flushes=True, may_evict=True):
                raise Failed(shortage)
            self.eviction_warning = shortage
        self._probe_leaders(capacity)
        keeps_all = capacity.has({"maxmemory": "0"}) or capacity.has({"maxmemory_policy": "noeviction"})
        if self._existing is Existing.OVERWRITTEN and self.present and capacity.is_known and not keeps_all:
            self._evictions = Evictions(target)
        return capacity

    def _probe_leaders(self, capacity: Capacity) -> None:
        """Sends each shard a RESTORE that fails only when its leader executes it, after all other refusals."""
        known = self._key_of_slot
        of_shards = ([known[slot] for run in runs for slot in run if slot in known] for runs in capacity.shards)
        for key in [keys[0] for keys in of_shards if keys] or islice(known.values(), BATCH_KEYS):
            (reply,) = self.target.wire().ask_all([(b"RESTORE", key, b"-1", b"", b"REPLACE")])
            if isinstance(reply, Error) and not reply.text.startswith((_PROBE_ERROR, b"OOM")):
                raise Failed(self.target.explained(error_text(reply)))

    # -- the second pass

    def write(self, requests: Iterable[Request]) -> None:
        """Sends the requests of the inspected keys."""
        progress = Progress(sys.stderr, self.total)
        try:
            for batch in _batches(requests):
                if batch[0][1][0] == b"RESTORE":
                    self._create(batch)
                elif batch[0][1][0] == LOAD:
                    self._load(batch)
                elif (batch[0][0], batch[0][1][1]) == self._skipped:
                    continue
                elif batch[0][1][0] in LENGTHS.values():
                    self._check_length(batch[0][0], *batch[0][1])
                else:
                    send = self.target.append if batch[0][1][0] in APPENDS else self.target.send
                    for request, reply in zip(batch, send(batch)):
                        self._check_reply(request, reply)
                progress.show(self.written, f"{self.written:,} keys written")
            self._note_unfinished(None)
            self._check_not_evicted()
        finally:
            progress.end()

    def _watch(self, db: int, keys: Words) -> None:
        if self._evictions is not None:
            self._watched.append((db, (b"EXISTS", *keys)))

    def _check_not_evicted(self) -> None:
        if self._evictions is not None and sum(cast(list[int], self.target.ask_all(self._watched))) < self.written:
            self._evictions.check(everywhere=True)  # otherwise they have expired, or a client has deleted them

    def _check_length(self, db: int, name: bytes, key: bytes, length: bytes) -> None:
        """Later pieces recreate a key that has vanished. A user who may not ask goes without this check."""
        (found,) = self.target.send([(db, (name, key))])
        if isinstance(found, int) and found < int(length):
            if not self.eviction_warning:
                raise Failed(f"{shown(key)} in database {db} was evicted or changed before it was complete")
            self.target.send([(db, (b"DEL", key))])

    def _load(self, batch: list[Request]) -> None:
        retries = self.target.retries
        self._note_unfinished(None)
        for (db, words), reply in zip(batch, self.target.send(batch)):
            keys = words[3:]
            self._watch(db, keys)
            self._check_reply((db, (LOAD, keys[0])), reply)
            kept = cast(list[int], reply)
            if kept and self._existing is Existing.REFUSED and self.target.retries == retries:
                self._check_reply((db, (LOAD, keys[kept[0]])), Error(KEY_EXISTS.text.encode()))
            self.written += len(keys) - (len(kept) if self._existing is Existing.KEPT else 0)

    def _create(self, batch: list[Request]) -> None:
        replaces, retries = self._replaces, self.target.retries
        self._note_unfinished((batch[-1][0], batch[-1][1][1]))  # only a batch's last key can have pieces
        replies = self.target.send([(db, (*words, b"REPLACE")) for db, words in batch] if replaces else batch)
        for (db, words), reply in zip(batch, replies):
            is_taken = isinstance(reply, Error) and reply.code == b"BUSYKEY"
            is_own = is_taken and self.target.retries > retries  # its first attempt has created it
            if is_taken and self._existing is Existing.KEPT and not (is_own and (db, words[1]) in self._new_in_pieces):
                self._skipped = (db, words[1])
                if self._skipped in self._new_in_pieces:
                    self._note_unfinished(None)
                continue
            if not is_own:
                self._check_reply((db, words), reply)
            self._watch(db, words[1:2])
            self.written += 1

    def _note_unfinished(self, name: tuple[int, bytes] | None) -> None:
        """Prints it too, because a killed process can say nothing."""
        if self.unfinished:
            print(f"makoctl: done with {self.unfinished}", file=sys.stderr, flush=True)
        self.unfinished = ""
        if name is not None and name in self._new_in_pieces:
            self.unfinished = f"{shown(name[1])} in database {name[0]}"
            advice = "if this is killed before it is done, delete that key before you run it again"
            print(f"makoctl: writing {self.unfinished} in pieces; {advice}", file=sys.stderr, flush=True)

    def _check_reply(self, request: Request, reply: Reply) -> None:
        if isinstance(reply, Error):
            db, words = request
            raise Failed(f"{shown(words[1])} in database {db}: {self.target.explained(error_text(reply))}")


def _batches(requests: Iterable[Request]) -> Iterator[list[Request]]:
    """Each has only RESTOREs, only blocks, or only pieces of one key."""
    batch: list[Request] = []
    batch_bytes = 0
    for request in requests:
        size = sum(map(len, request[1])) * (LOAD_WEIGHT if request[1][0] == LOAD else 1)
        if batch and (len(batch) >= BATCH_KEYS or batch_bytes + size > BATCH_BYTES or batch[0][1][0] != request[1][0]):
            yield batch
            batch, batch_bytes = [], 0
        batch.append(request)
        batch_bytes += size
    if batch:
        yield batch


@contextmanager
def ending_with(consequence: str | Callable[[], str]) -> Iterator[None]:
    """Adds to the text of any failure or interruption what has become of the target."""
    text = consequence if callable(consequence) else lambda: consequence
    is_main = threading.current_thread() is threading.main_thread()
    signals = [each for each in (signal.SIGTERM, signal.SIGHUP) if is_main and signal.getsignal(each) is signal.SIG_DFL]
    for number in signals:
        signal.signal(number, signal.default_int_handler)
    try:
        yield
    except Occupied:
        raise
    except (Failed, Refused) as error:
        raise Failed(f"{error}; {text()}") from None
    except MemoryError:
        raise Failed(f"this process has run out of memory; {text()}") from None
    except OSError as error:
        place = f"{error.filename}: " if error.filename else ""
        raise Failed(f"{place}{error.strerror or error}; {text()}") from None
    except KeyboardInterrupt:
        raise KeyboardInterrupt(f"interrupted; {text()}") from None
    finally:
        for number in signals:
            signal.signal(number, signal.SIG_DFL)
