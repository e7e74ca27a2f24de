"""SAVE, BGSAVE and `save` points: a checkpoint, and the `dump.rdb` of a server that stands in for a Redis.

As in Redis, a forked process writes the dump, so that it holds the keys of one moment while the server goes on. The
fork happens in a tick, between transactions. The file gets its name when it is complete and synced. The server never
reads it again: it is there for backup jobs and for going back to Redis (docs/adr/0075).
"""

import errno
import gc
import os
import signal
import time
from collections.abc import Iterator
from contextlib import suppress
from itertools import chain, pairwise
from pathlib import Path
from typing import NoReturn

from makoredis.base import console
from makoredis.base.errors import StorageError
from makoredis.base.files import copy_access, open_large, sync_directory
from makoredis.cluster.node import Node
from makoredis.server.config.config import Config
from makoredis.server.lookup.routes import Routes
from makoredis.server.settings.local import has_stored_takeover
from makoredis.server.state.conditions import Conditions
from makoredis.server.state.takeovers import problem_of, release
from makoredis.server.transfer.cold_feed import ColdFeed
from makoredis.server.transfer.rdb_file import Key, keys_in_memory, origin_of, write_file
from makoredis.server.transfer.redis_files import RedisFiles, keep_unless_own, marks_of, read_known, write_known
from makoredis.server.turn.clock import TurnClock
from resp.replies import OK, Error, Reply

RETRY_SECONDS = 5.0
"""After a failed dump, `save` points wait so long, as in Redis."""
SPACE_SECONDS = 5.0
"""A client waits this long for a checkpoint that the disk has no room for."""
_POINTS_SECONDS = 1.0
"""How often `save` points are checked."""
_BROKEN = 255
"""Exit status of a writer that failed without an errno."""
_REPLACED = "replaced dump"
"""The previous dump stays known under this name until it is gone, so that a start after a crash accepts either."""


class Saves:
    """Of one server."""

    def __init__(
        self, node: Node, config: Config, clock: TurnClock, routes: Routes, conditions: Conditions, keys_loaded: int
    ) -> None:
        self.node = node
        self.config = config
        self.clock = clock
        self.routes = routes
        self.conditions = conditions
        self._is_requested = False
        self._writer = 0
        """The process that writes a dump; 0: none."""
        self._error = ""
        """Why the last dump failed; empty if it did not."""
        self._began_at = self._checked_at = self._had_room_at = 0.0
        self._saved_at = self._ended_at = self.clock.started
        """When the last save ended: by the wall clock, and by the steady one."""
        self._seconds = -1
        self._count = 0
        self._calls = self._version = 0
        self._changes = min(1, keys_loaded)
        """Write commands since the last save began. What a restart has recovered may be in no dump, and counts as 1."""
        self._changes_saving = 0
        self._is_dump_awaited = False
        self._checkpointed_at = self.clock.started
        self._copy_end = self._count_before_copy = self._changes_before_copy = 0
        """The number of checkpoints when those of the last copy are written, and what INFO showed before them."""

    def request(self, *, has_dump: bool = True) -> None:
        """Asks for a save of everything that has been written by now."""
        self._is_dump_awaited = has_dump or (self._is_dump_awaited and self.is_busy())
        self._copy_end = min(self._copy_end, self.node.keepers.count())
        self.node.keepers.request()
        self._is_requested |= has_dump
        self._had_room_at = self.node.now()

    def request_for_copy(self) -> None:
        """Asks for checkpoints that count as no save. Those that are under way will do."""
        keepers = self.node.keepers
        if not keepers.is_busy():
            self._note_checkpoints()
            self._count_before_copy, self._changes_before_copy = self._checkpoints_and_changes()
            self._copy_end = keepers.count() + len(keepers.of)
            keepers.request()

    def _note_checkpoints(self) -> None:
        keepers = self.node.keepers
        if not keepers.is_busy():
            self._copy_end = min(self._copy_end, count := keepers.count())
            if count > self._copy_end:
                self._checkpointed_at = keepers.finished_at()

    def _checkpoints_and_changes(self) -> tuple[int, int]:
        """Returns how many checkpoints count as saves, and the transactions since the last of them."""
        later, changes = self.node.keepers.count() - self._copy_end, self.node.keepers.changes()
        if later > 0:
            return self._count_before_copy + later, changes
        return self._count_before_copy, self._changes_before_copy + (0 if later else changes)

    def is_busy(self) -> bool:
        """Whether a save was requested and has not ended."""
        return self._is_requested or bool(self._writer) or self.node.keepers.is_busy()

    def lacks_room(self) -> bool:
        """Returns whether the requested checkpoint has waited too long for space. It stays requested."""
        node = self.node
        is_running = any(each.is_running for each in node.keepers.checkpointers())
        has_room = node.full_disk.refusal is None or (is_running and node.full_disk.takes_deletions())
        has_room = has_room and not node.keepers.lacks_room()
        if self._writer or (has_room and node.disk.failure is None):  # without a log, a full disk refuses no write
            self._had_room_at = node.now()
        return node.now() > self._had_room_at + SPACE_SECONDS

    def outcome(self) -> Reply:
        """SAVE's reply, when it is no longer busy or lacks room."""
        if self.is_busy():
            return Error(self.node.full_disk.refusal or "ERR the disk is full")
        return Error(f"ERR {self._error}") if self._error and self._is_dump_awaited else OK

    def last_save(self) -> int:
        """LASTSAVE's reply."""
        if self._dump() is not None:
            return int(self._saved_at)
        self._note_checkpoints()
        return int(self._checkpointed_at)

    def info(self) -> dict[str, int | str]:
        """Fields of INFO. Where there is a dump, they describe it instead of checkpoints."""
        if self._dump() is None:
            count, changes = self._checkpoints_and_changes()
            return {
                "rdb_changes_since_last_save": changes,
                "rdb_bgsave_in_progress": int(self.is_busy()),
                "rdb_last_save_time": self.last_save(),
                "rdb_saves": count,
                **({} if count else {"rdb_last_bgsave_time_sec": -1}),
            }
        return {
            "rdb_changes_since_last_save": self._count_changes(),
            "rdb_bgsave_in_progress": int(self._is_requested or bool(self._writer)),
            "rdb_last_save_time": self.last_save(),
            "rdb_last_bgsave_status": "err" if self._error else "ok",
            "rdb_last_bgsave_time_sec": self._seconds,
            "rdb_current_bgsave_time_sec": int(self.clock.steady - self._began_at) if self._writer else -1,
            "rdb_saves": self._count,
        }

    def tick(self) -> None:
        """Ends the save under way if it is done, and begins one that is due."""
        self._note_checkpoints()
        if self._writer:
            self._collect(os.WNOHANG)
        if not self.is_busy() and self._is_point_due():
            self.request()
        if self._is_requested and not (self._writer or self.node.keepers.is_busy() or self.conditions.is_busy):
            self._begin()

    def is_due_at_stop(self) -> bool:
        """Returns whether a stop has to dump: a save was requested, or there are `save` points and changes."""
        is_wanted = self._is_requested or self._writer or (self.config.table["save"] and self._count_changes())
        return bool(is_wanted) and self.keeps_dump()

    def keeps_dump(self) -> bool:
        """Returns whether this node has a place for a dump, and all the keys that belong into it."""
        return self._dump() is not None and self._has_all_keys() and self.conditions.hiding_copy() is None

    def finish(self, *, dumps: bool) -> None:
        """Abandons the dump under way, and waits for a last one if `dumps`. Raises: StorageError."""
        if self._writer:
            os.kill(self._writer, signal.SIGKILL)
            os.waitpid(self._writer, 0)
            self._discard()
        if dumps:
            self._begin()
            if self._writer:
                self._collect(0)
            if self._error:
                raise StorageError(self._error)

    def _dump(self) -> Path | None:
        config = self.config
        return None if config.redis_directory is None else RedisFiles(config.redis_directory, config.table).dump

    def _temporary(self) -> Path:
        assert self.config.redis_directory is not None
        return self.config.redis_directory / f"temp-{os.getpid()}.rdb"

    def _count_changes(self) -> int:
        """The writes of other nodes' clients may be no calls here, so a replica also counts what it has applied."""
        calls = sum(route.calls for route in self.routes.by_name.values() if route.is_write)
        called = calls - self._calls if calls >= self._calls else calls + 1  # CONFIG RESETSTAT came between
        shards = self.node.shards
        version = shards.version() + sum(each.version for each in shards.definitions.local.values())
        version += sum(each.receiver.installed_count for each in self.node.keepers.of.values())
        self._changes += max(called, version - self._version if self.node.is_replicated else 0)
        self._calls, self._version = calls, version
        return self._changes

    def _is_point_due(self) -> bool:
        now = self.clock.steady
        words = self.config.table["save"].split()
        if not words or now - self._checked_at < _POINTS_SECONDS or self.node.full_disk.refusal is not None:
            return False
        self._checked_at = now
        if self.conditions.hiding_copy() is not None:
            return False
        if self._error and (now - self._began_at < RETRY_SECONDS or not self._has_all_keys()):
            return False
        changes = self._count_changes()
        points = zip(map(int, words[::2]), map(int, words[1::2]))
        return any(now - self._ended_at >= seconds and changes >= least for seconds, least in points)

    def _has_all_keys(self) -> bool:
        """A dump of only some shards must never replace a complete one."""
        shards = self.node.shards
        if self.config.places.workers > 1:  # they share the file, and the shards are divided among them
            return False
        return not self.node.is_replicated or (shards.snapshot.is_whole and all(map(shards.holds, shards.slots.shards)))

    def _begin(self) -> None:
        self._is_requested = False
        self._began_at, self._changes_saving = self.clock.steady, self._count_changes()
        if self._dump() is None:
            self._succeed()
            return
        if not self._has_all_keys():
            self._fail("this node does not have all shards; use makoredis export or makoctl backup")
            return
        if (copy := self.conditions.hiding_copy()) is not None:
            self._fail(problem_of(copy))
            return
        server_pid, temporary = os.getpid(), self._temporary()
        has_cold = any(database.cold_count for space in self.node.spaces() for database in space.by_id)
        has_cold = has_cold or any(each.pages.has_pages() for each in self.node.keepers.checkpointers())
        try:
            if has_cold and not self.node.store.is_open:
                raise StorageError("the disk is full")
            cold = ColdFeed(self.node) if has_cold else None
        except (OSError, StorageError) as error:
            self._fail(f"the values on disk cannot be read: {error}")
            return
        try:
            self._writer = os.fork()
        except OSError as error:
            self._fail(f"cannot fork: {error.strerror}")
        else:
            if not self._writer:
                _write_and_exit(self.node, self.config, temporary, server_pid, cold)
        if cold is not None:
            cold.send()

    def _collect(self, options: int) -> None:
        pid, status = os.waitpid(self._writer, options)
        if not pid:
            return
        code = os.waitstatus_to_exitcode(status)
        if code:
            self._fail(os.strerror(code) if 0 < code < _BROKEN else f"the child process exited with status {code}")
        else:
            try:
                self._install()
                self._succeed()
            except OSError as error:
                self._fail(error.strerror or str(error))
        self._discard()

    def _discard(self) -> None:
        self._writer = 0
        with suppress(OSError):  # it has been renamed, or could not be created
            self._temporary().unlink()

    def _install(self) -> None:
        """Gives the new dump its name. A crash meanwhile leaves an unknown dump, which is kept. Raises: OSError."""
        dump, new, data = self._dump(), self._temporary(), Path(self.config.directory)
        assert dump is not None
        with suppress(FileNotFoundError):
            copy_access(dump, new)
        if dump.exists():
            keep_unless_own(data, dump)
        known = {**read_known(data), dump.name: marks_of(new)}
        known.pop(_REPLACED, None)
        write_known(data, {**known, _REPLACED: marks_of(dump) if dump.exists() else []})
        new.replace(dump)
        sync_directory(dump.parent)
        write_known(data, known)

    def _succeed(self) -> None:
        self._error, self._saved_at, self._ended_at = "", time.time(), self.clock.steady
        self._seconds = int(self._ended_at - self._began_at)
        self._count += 1
        self._changes -= self._changes_saving

    def _fail(self, reason: str) -> None:
        self._error = f"{self._dump()} cannot be written: {reason}"
        console.log("error", self._error)


def _write_and_exit(node: Node, config: Config, path: Path, server_pid: int, cold: ColdFeed | None) -> NoReturn:
    """The forked process. It uses nothing but the keyspaces, and its exit status is an errno."""
    status = _BROKEN
    try:
        gc.disable()  # a collection would touch, and so copy, every page
        signal.set_wakeup_fd(-1)
        for number in (signal.SIGINT, signal.SIGTERM):
            signal.signal(number, signal.SIG_DFL)
        kept = [] if cold is None else cold.child_fds()  # it must not keep ports, clients or the directory's lock
        for below, high in pairwise([-1, *kept, os.sysconf("SC_OPEN_MAX")]):
            if below + 1 < high:
                os.closerange(below + 1, high)
        if cold is not None:
            cold.enter_child()
        path.unlink(missing_ok=True)
        _write(node, config, path, server_pid, cold)
        status = 0
    except OSError as error:
        status = error.errno or _BROKEN
        path.unlink(missing_ok=True)
    finally:
        os._exit(status)


def _write(node: Node, config: Config, path: Path, server_pid: int, cold: ColdFeed | None) -> None:
    """Raises: OSError, also when the server has exited."""
    origin = *origin_of(config.redis_version.encode()), (b"ctime", b"%d" % time.time())
    is_held, compresses = has_stored_takeover(Path(config.directory)), config.table["rdbcompression"] == "yes"

    def keys() -> Iterator[Key]:
        on_disk = () if cold is None else cold.entries()
        for number, key, value, stored_ms in chain(keys_in_memory(node.spaces()), on_disk):
            yield number, key, value, release(value, stored_ms) if is_held else stored_ms
            if os.getppid() != server_pid:
                raise OSError(errno.ESRCH, "the server has exited")

    with open_large(path, "x+", 0o600) as file:  # `_install` copies the mode of an earlier dump
        write_file(file, node.definitions(), keys(), origin, config=config.data, compresses=compresses)
        file.flush()
        os.fsync(file.fileno())
