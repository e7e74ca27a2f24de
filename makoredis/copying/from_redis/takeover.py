"""Keeps a takeover's record in its target, and the source's writes away from other keys (docs/adr/0220).

The record is written before the first key, and removed when the copy is whole and its deadlines are true. It lists
what the target had beside the source's data. So the next run knows that any other key which the source lacks is stale.
"""

import secrets
import sys
from collections.abc import Callable
from itertools import islice
from pathlib import Path

from makoredis.base.record import changed
from makoredis.base.uptime import monotonic
from makoredis.client.info import info_of
from makoredis.client.progress import write_quietly
from makoredis.client.wire import Address, Failed, shown
from makoredis.copying.from_redis import scope
from makoredis.copying.from_redis.export import libraries_of
from makoredis.copying.from_redis.held_deadlines import release_keys
from makoredis.copying.from_redis.replica_feed import when_ready
from makoredis.copying.from_redis.scope import ALL_SLOTS, Name, mask_of, only_keys
from makoredis.copying.from_redis.source_keys import SourceKeys
from makoredis.copying.loader.copy_mark import is_empty
from makoredis.copying.loader.evictions import Evictions
from makoredis.copying.loader.takeover_records import CHECK_SECONDS, Presence, Records
from makoredis.copying.loader.target import Fenced, Target, as_dict
from makoredis.data.rdb.file import Entry
from makoredis.server.state.takeovers import TAKEOVER, Takeover, half_copy, problem_of
from resp.parser import Request

KEPT_MAX = 1000
"""A record lists at most so many names. With more, the next run refuses instead of deleting."""
_BEGIN_AGAIN = (
    "stop every follow, run FLUSHALL and FUNCTION FLUSH on the target if it has no other data, and begin again"
)


class Claim:
    """A claim is one process's takeover: `prepare`, `begin`, then `end`. Methods raise Failed and Refused."""

    def __init__(self, target: Target, source: Address, restart_seconds: float, is_linked: Callable[[], bool]) -> None:
        self.is_begun = False
        self.kept: set[Name] = set()
        """The target had these in the scope, and the source did not."""
        self.keys = SourceKeys(target)
        self._target = target
        self._source = source
        self._is_linked = is_linked
        self._restart_seconds = restart_seconds
        self._evictions = Evictions(target)
        self._records = Records(target)
        self._own = Takeover(secrets.token_bytes(8), source.place, "", ALL_SLOTS, None)
        self._presence = Presence(target, self._own.token)
        self._histories: set[str] = set()
        self._is_cluster = self._has_migration = self._replaces = self._keeps_others = False
        self._check_due, self._connections = 0.0, 0

    @property
    def is_exclusive(self) -> bool:
        """Returns whether all keys of the target are the source's."""
        return not (self._own.slots or self._own.is_shared or only_keys(self.kept))

    @property
    def may_share_keys(self) -> bool:
        """Returns whether an independent server has been followed into the same slots."""
        return self._own.is_shared and bool(self._own.slots or not self._is_cluster)

    @property
    def may_share_indexes(self) -> bool:
        """Returns whether other sources may define indexes on the target."""
        return self._own.is_shared or self._is_cluster

    def advice(self) -> str:
        """Returns how to get a whole copy after a failure."""
        knows_stale = self._own.kept is not None and not self._has_migration
        return "follow again with --replace, or with --abandon to keep it" if knows_stale else _BEGIN_AGAIN

    # -- the beginning

    def prepare(self, *, replaces: bool, keeps_others: bool = False) -> None:
        """Refuses what does not depend on the source's keys. It changes nothing."""
        source, self._replaces, self._keeps_others = self._source, replaces, keeps_others
        info = when_ready(source.place, lambda: info_of(source))
        self._is_cluster = info.get("cluster_enabled") == "1"
        slots = when_ready(source.place, lambda: scope.slots_of_node(source)) if self._is_cluster else ALL_SLOTS
        if slots is None:
            raise Failed(f"{self._own.source} is migrating a slot; follow it when the resharding has ended")
        self._histories = {info[name] for name in ("master_replid", "master_replid2") if name in info}
        self._own = changed(self._own, slots=slots, is_shared=self._is_cluster and not slots)
        self._own = changed(self._own, is_exclusive=not (keeps_others or self._own.is_shared))
        self._check_no_load()
        for earlier in filter(self._is_earlier, self._records.read()):
            unfinished = f"{self._target.address.place} has keys of an unfinished takeover from {earlier.source}"
            if earlier.slots != slots and any(scope.keys_in(self._target, slots)):
                raise Failed(f"{unfinished}, which had other slots then; {_BEGIN_AGAIN}")
            if not replaces and any(scope.keys_in(self._target, slots)):
                raise Failed(f"{unfinished}; --replace overwrites or deletes all keys that were written since it began")

    def _check_no_load(self) -> None:
        if loads := self._records.loads():
            raise Failed(f"at {self._target.address.place}, {problem_of(loads[0])}")

    def note_history(self, history: str) -> None:
        """Takes the snapshot's replication id. A Redis changes its id when it gets its first replica."""
        self._own = changed(self._own, history=history)

    def _is_earlier(self, other: Takeover) -> bool:
        """Tools that run beside their sources may all have the same address for them."""
        return other.history in self._histories or (other.source == self._own.source and self._overlaps(other))

    def _overlaps(self, other: Takeover) -> bool:
        return bool(mask_of(other.slots) & mask_of(self._own.slots))

    def begin(self, snapshot: Path, overwritten: Entry | None) -> None:
        """Writes the record, and deletes what an earlier run has copied and the source has deleted since."""
        self._check_no_load()  # one may have begun during the download
        self._identify_others(snapshot)
        self._records.fence(self._is_earlier)
        extra = self.kept = scope.names_beside(self._target, self._own.slots, snapshot)
        for other in self._records.read():
            if self._is_earlier(other) and other.kept is not None and self._replaces:
                digests = set(other.kept)
                self.kept = {name for name in self.kept if scope.digest(name) in digests}
            elif other.has_failed and self._overlaps(other) and (keys := only_keys(extra)):
                raise self._left_by(other, keys, "failed")
            elif overwritten and self._overlaps(other) and not (other.has_failed or self._is_cluster):
                key = f"{shown(overwritten.key)} in database {overwritten.db}"
                raise Failed(f"{key} exists already, and may be from {other.source}; two sources must not share a key")
            if other.has_failed and self._overlaps(other):  # in a Redis Cluster, a library may be another master's
                self._check_no_stale_library(other, extra if self._own.slots else self.kept)
        if not self._keeps_others and not any(map(self._overlaps, self._records.read())):
            self._check_nothing_kept()
        is_listed = len(self.kept) <= KEPT_MAX and not self._own.is_shared
        self._own = changed(self._own, kept=sorted(map(scope.digest, self.kept)) if is_listed else None)
        self._own = changed(self._own, hides_keys=self._has_no_other_keys())
        self._presence.show()
        self._records.update(self._with_own)
        self.is_begun = True
        self._target.attach(self._own.token, TAKEOVER)
        self.check()
        if stale := sorted(extra - self.kept):
            _warn(f"deleting {len(stale):,} keys, functions or indexes that {self._own.source} no longer has")
            self._target.ask_all([*map(scope.deletion, stale)])
        if keys := only_keys(self.kept):
            _warn(f"{self._described(keys)}; they stay")

    def _has_no_other_keys(self) -> bool:
        """Returns whether the target is empty, or has only keys of copies that are not whole."""
        if only_keys(self.kept):
            return False
        return any(each.hides_keys or self._is_earlier(each) for each in self._records.read()) or is_empty(self._target)

    def show_keys(self) -> None:
        """Lets the target's clients use the keys, once all of the snapshot is there."""
        if self._own.hides_keys:
            token = self._own.token
            self._records.update(lambda all: [changed(r, hides_keys=False) if r.token == token else r for r in all])

    def _check_nothing_kept(self) -> None:
        """Refuses data that the source lacks, because an earlier copy may have left what the source has deleted."""
        if keys := only_keys(self.kept):
            found = self._described(keys)
        elif self.kept and not self._is_cluster:  # a library may be another master's
            found = f"the target has {len(self.kept):,} function libraries or indexes that {self._own.source} lacks"
        else:
            return
        stale = "if an earlier copy has left them, run FLUSHALL and FUNCTION FLUSH on the target"
        raise Failed(f"{found}; nothing was changed: {stale}, and if they are to stay, add --keep-others")

    def _check_no_stale_library(self, failed: Takeover, names: set[Name]) -> None:
        for name in sorted(each for each in names if each[0] == scope.LIBRARIES):
            if scope.digest(name) not in (failed.kept or ()):
                raise Failed(
                    f"the failed takeover from {failed.source} may have left the function library {shown(name[1])}, "
                    f"which {self._own.source} lacks; run FUNCTION DELETE on the target, "
                    f"or keep all that was copied with `makoredis follow {failed.source} --abandon`"
                )

    def _identify_others(self, snapshot: Path) -> None:
        """Refuses to guess whether an unfinished takeover with another replication id is from the same Redis.

        Its source is another server if its process still follows it. Otherwise its keys may be stale ones.
        """
        own, records = self._own, self._records
        others = filter(self._overlaps, records.read())
        tokens = {each.token for each in others if each.history != own.history and not each.has_failed}
        silent = records.gone(tokens)
        for other in (each for each in records.read() if each.token in tokens and not each.has_failed):
            if other.token not in silent and self._is_earlier(other):
                raise Failed(
                    f"another process follows {other.source} under another replication id; stop it if that is the same "
                    "Redis, and otherwise let it finish first, or name each server by an address of its own"
                )
            if other.token not in silent:
                self._check_open(other)
            is_unknown = other.token in silent and not self._is_earlier(other)
            if is_unknown and (keys := only_keys(scope.names_beside(self._target, own.slots, snapshot))):
                raise self._left_by(other, keys, "stopped")
        records.fence(lambda each: each.token in silent)

    def _check_open(self, other: Takeover) -> None:
        if other.is_exclusive:
            remedy = "let it finish first, or start both with --keep-others; if it has that option, just try again"
            raise Failed(f"another process follows {other.source} into this target, and keeps others out; {remedy}")

    def _left_by(self, other: Takeover, keys: list[Name], state: str) -> Failed:
        return Failed(
            f"{self._described(keys)}, and the {state} takeover from {other.source} may have left them; "
            f"{_BEGIN_AGAIN}, or keep them with `makoredis follow {other.source} --abandon`"
        )

    def _with_own(self, records: list[Takeover]) -> list[Takeover]:
        """Failed takeovers within this scope go too: `begin` has found that nothing is left of them."""
        if any(each.token == self._own.token for each in records):
            return records
        outside = ~mask_of(self._own.slots)
        others = [each for each in records if not self._is_earlier(each)]
        others = [each for each in others if not each.has_failed or mask_of(each.slots) & outside]
        if not any(self._overlaps(each) and not each.has_failed for each in others):
            return [*others, self._own]
        for other in (each for each in others if self._overlaps(each) and not each.has_failed):
            self._check_open(other)
        return [changed(r, is_shared=True, kept=None) if self._overlaps(r) else r for r in (*others, self._own)]

    def _described(self, keys: list[Name]) -> str:
        db, key = min(keys)
        return f"the target has {len(keys):,} keys that {self._own.source} lacks, such as {shown(key)} in database {db}"

    # -- while writes are copied

    def check(self, *, at_once: bool = False) -> None:
        """Checks, if that is due, that the target still has this takeover and all of its keys."""
        now = monotonic()
        if at_once or now >= self._check_due or self._connections != self._target.retries:
            (self._presence.show if self._is_linked() else self._presence.close)()
            self.check_record()
            self._evictions.check(everywhere=False)
            self._check_due, self._connections = now + CHECK_SECONDS, self._target.retries

    def check_record(self) -> None:
        """Raises Fenced if the record is gone."""
        self._target.await_server(self._restart_seconds)
        own = next((each for each in self._records.read() if each.token == self._own.token), None)
        if own is None:
            raise Fenced(self._target.address.place, TAKEOVER)
        self._own = own

    def check_batch(self, db: int, batch: list[Request]) -> None:
        """Raises Failed if some writes, which begin in a database, would use another source's key."""
        self.check()
        if batch and not (self._own.is_exclusive or self._own.is_shared):  # another source may have come
            self.check_record()
        if self.may_share_keys and (name := self.keys.first_foreign(db, batch)):
            key = f"{shown(name[1])} in database {name[0]}, which the target has from elsewhere"
            raise Failed(f"a write of {self._own.source} was not repeated: it uses {key}; sources must not share a key")

    def check_restore(self, request: Request) -> None:
        """Raises Failed if the key may come from another source, whose DEL would remove it here."""
        replaces = any(word.upper() == b"REPLACE" for word in request[4:])
        if request[0] == b"RESTORE-ASKING" if self._is_cluster else self._own.is_shared and replaces:
            raise self._migration(f"{shown(request[1])} was migrated to {self._own.source}")

    def check_redefinition(self, kind: str, before: dict[bytes, bytes], after: dict[bytes, bytes]) -> None:
        """Raises Failed if a write changes or deletes a library, index or dictionary that another may have too."""
        name = next((name for name, content in before.items() if after.get(name) != content), None)
        if name is not None and self._has_unchecked_source():
            cause = f"it changes the {kind} {shown(name)}, which another source may have too"
            raise Failed(f"a write of {self._own.source} was not repeated: {cause}; change it after the takeover")

    def _has_unchecked_source(self) -> bool:
        """Returns whether the target may have the data of a source whose tool will not check its definitions again."""
        self.check(at_once=True)
        if self._own.is_shared or not self._own.slots:
            return self._own.is_shared or bool(only_keys(self.kept))
        others = mask_of(ALL_SLOTS)
        for each in self._records.read():
            others &= ~mask_of(each.slots)
        return bool(others)

    def make_way(self, db: int, request: Request) -> None:
        """Deletes the kept data that a write uses, since the source lacked it. Raises: Failed without --replace."""
        names, is_shared = scope.reached_by(db, request, self.kept), self._own.is_shared
        for key in scope.matched_by_sort(db, request, self.kept) if request[0] == b"SORT" and not is_shared else ():
            used = f"{shown(key)}, which the target had before; delete such keys there"
            raise Failed(f"SORT on {self._own.source} was not repeated: it may read {used}")
        if not names or (is_shared and request[0] == b"FT._CREATEIFNX"):  # `SourceIndexes` compares it at the end
            return
        may_be_common = request[0] == b"FUNCTION" and (is_shared or self._is_cluster)
        conflicts = set() if may_be_common and request[-1] in libraries_of(self._target.wire()) else names
        may_be_another_sources = is_shared and not self._is_cluster
        if self._replaces and not may_be_another_sources:
            self.check()
            self._target.ask_all([*map(scope.deletion, conflicts)])
        else:
            for number, word in sorted(conflicts):
                if number < 0 or self._target.ask_all([(number, (b"EXISTS", word))]) != [0]:
                    used = f"{shown(request[1] if number == scope.DEFINITIONS else word)}, which the target had before"
                    raise Failed(f"{request[0].decode()} on {self._own.source} was not repeated: it uses {used}")
        self.kept -= names
        if self._own.kept is not None:
            token, left = self._own.token, sorted(map(scope.digest, self.kept))
            self._records.update(lambda all: [changed(r, kept=left) if r.token == token and r.kept else r for r in all])

    def may_repeat(self, db: int, request: Request) -> bool:
        """Returns whether a flush or a SWAPDB reaches only the source's keys. Otherwise `flush` stands for it.

        Raises: Failed if the source's keys cannot be told from the others.
        """
        if not self._own.is_exclusive:
            self._set_exclusive(is_exclusive=True)
        self.check(at_once=True)
        name, source = request[0], self._own.source
        databases = None if name == b"FLUSHALL" else [db] if name == b"FLUSHDB" else [*map(int, request[1:3])]
        has_others = any(databases is None or each in databases for each, _ in only_keys(self.kept))
        if has_others or self._own.is_shared or (self._own.slots and name == b"SWAPDB"):
            raise Failed(f"{name.decode()} on {source} was not repeated, because the target has other keys as well")
        drops_indexes = name == b"FLUSHALL" or (name == b"FLUSHDB" and db == 0)
        if drops_indexes and any(each == scope.DEFINITIONS for each, _ in self.kept):
            raise Failed(f"{name.decode()} on {source} was not repeated, because the target has indexes of its own")
        return not self._own.slots

    def admit_others(self) -> None:
        """Lets other sources in again, once the writes that have passed `may_repeat` are applied."""
        if self._keeps_others and self._own.is_exclusive:
            self._set_exclusive(is_exclusive=False)
            self.check_record()

    def _set_exclusive(self, *, is_exclusive: bool) -> None:
        def change(record: Takeover) -> Takeover:
            is_meant = record.token == self._own.token and not record.is_shared
            return changed(record, is_exclusive=is_exclusive) if is_meant else record

        self._records.update(lambda records: [*map(change, records)])

    def flush(self, db: int | None) -> None:
        """Deletes the keys in the source's slots, in one database or in all."""
        self._check_slots()
        self.keys.flush(db)
        keys = scope.keys_in(self._target, self._own.slots, None if db is None else [db])
        while batch := [*map(scope.deletion, islice(keys, scope.SCAN_KEYS))]:
            self.check()
            self._target.ask_all(batch)

    def _check_slots(self) -> None:
        if self._own.slots and scope.slots_of_node(self._source) != self._own.slots:
            raise self._migration(f"the slots of {self._own.source} have changed")

    def _migration(self, event: str) -> Failed:
        self._has_migration = True
        return Failed(f"{event}, and the writes of two servers to one key cannot be ordered; let the migration end")

    # -- the end

    def check_no_other_keys(self, snapshot: Path) -> None:
        """Raises Failed if the scope has keys that are neither kept nor in a snapshot of this moment."""
        if self._own.is_shared or self.is_exclusive:  # `verify` counts the keys of an exclusive target
            return
        if keys := only_keys(scope.names_beside(self._target, self._own.slots, snapshot) - self.kept):
            raise Failed(f"the copy differs from the source: {self._described(keys)}")

    def check_whole(self) -> None:
        """Makes the checks that are too slow to be repeated."""
        self.check(at_once=True)
        self._check_slots()
        self._evictions.check(everywhere=True)

    def check_visible(self) -> None:
        """Raises Failed if another copy hides the keys from the clients."""
        if hiding := half_copy([*self._records.read(), *self._records.loads()]):
            raise Failed(f"no client could use this copy, because {problem_of(hiding)}")

    def warn_if_hidden(self) -> None:
        """Each master of a Redis Cluster has a process of its own, and all but the last may end before the others."""
        if hiding := half_copy(self._records.read()):
            _warn(f"clients get LOADING for now, because {problem_of(hiding)}")

    def close(self) -> None:
        self._presence.close()

    def end(self, *, is_whole: bool) -> None:
        """Removes the record, or notes the failure in it."""
        token = self._own.token
        self._target.detach()
        if is_whole:
            self._records.update(lambda records: [each for each in records if each.token != token])
        else:
            self._records.update(lambda all: [changed(r, has_failed=True) if r.token == token else r for r in all])


def abandon(target: Target, source: str) -> str:
    """Keeps what an unfinished takeover has copied, and lets it expire. Raises: Failed, Refused."""
    records = Records(target)
    if as_dict(target.look(b"MAKO", b"STATUS", b"LOCAL") or []).get("standby"):
        raise Failed(f"{target.address.place} is a standby; end the takeover at its source, or promote it first")
    listed = records.read()
    # A copy that was made below feature level 8 may have held deadlines, but no record.
    if not listed and (count := _release_slots(target, ALL_SLOTS)):
        return f"{count:,} deadlines of an unrecorded takeover were corrected; the copy may be incomplete"
    if not (meant := [each for each in listed if each.source == source]):
        others = "".join(f"; it has one from {each.source}" for each in listed)
        raise Failed(f"{target.address.place} has no unfinished takeover from {source}{others}")

    def is_affected(other: Takeover) -> bool:
        """Deadlines are released by slot, so another source in these slots cannot go on either."""
        return other.source == source or any(mask_of(other.slots) & mask_of(each.slots) for each in meant)

    token = secrets.token_bytes(8)
    records.fence(is_affected, token)
    target.attach(token, TAKEOVER)
    for each in meant:
        _release_slots(target, each.slots)
    target.detach()
    records.update(lambda present: [each for each in present if (each.source, each.token) != (source, token)])
    return f"the takeover from {source} is abandoned; its keys stay and expire, and the copy may be incomplete"


def fail_copied_takeovers(target: Target) -> list[str]:
    """Gives a standby's keys their true deadlines before its promotion. Returns the sources of its takeovers.

    No tool of the source may go on here, because the standby may lack its last writes.
    """
    records = Records(target)
    listed = records.read()
    for slots in {each.slots for each in listed}:
        _release_slots(target, slots)
    records.fence_all()
    return [each.source for each in listed]


def _release_slots(target: Target, slots: bytes) -> int:
    return release_keys(target, ((name, True) for name in scope.keys_in(target, slots)))


def _warn(text: str) -> None:
    write_quietly(sys.stderr, f"makoredis: warning: {text}\n")
