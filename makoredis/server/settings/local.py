"""The users and shared parameters in force on this node: its files, overridden by the cluster's settings, overridden
by its own edits that the cluster has not committed yet.

The last two are in a file of the data directory. A restart therefore begins with them, even on a witness, before the
metadata group's log is applied, and with durability `memory`.
"""

from collections.abc import Callable, Iterable
from itertools import compress, repeat
from math import inf
from operator import ne
from pathlib import Path
from zlib import crc32

from makoredis.base import console
from makoredis.base.errors import Fatal, printable
from makoredis.base.files import replace_file
from makoredis.base.record import Wire, changed, field, wire_decoder, wire_encode
from makoredis.cluster.node import Node
from makoredis.server.acl.control import AccessControl, check_users
from makoredis.server.config.config import Config
from makoredis.server.config.parameters import ALIASES
from makoredis.server.settings.model import (
    COLD_VALUES,
    CREATED,
    DEFAULT_USER,
    ENCODING_LIMITS,
    PAUSE,
    REQUIREPASS,
    SHARED_PARAMETERS,
    SHOWS_CLUSTER,
    USER,
    Author,
    Edit,
    Entries,
    Settings,
    Source,
    Value,
    digest,
    edited,
    is_open,
)
from makoredis.server.state.standby import STANDBY
from makoredis.server.state.takeovers import TAKEOVERS, takeovers_of
from makoredis.server.users.user import DEFAULT, User, user_from
from makoredis.storage.bad_sectors import read_with_zeros
from makoredis.storage.errors import Damaged

FILE = "settings"
REPEAT_SECONDS = 60.0
"""For so long, an ACL command that repeats another node's is taken for that of a client that sends it to all nodes."""
_CRC_BYTES = 4
_REMEDY = "change them with CONFIG SET or ACL SETUSER"


class Stored(Wire):
    """The file, behind its checksum. Fields are a file format: a new one goes last, with a default."""

    settings: Settings
    pending: list[Edit] = field(default_factory=list)
    stated: dict[bytes, bytes] = field(default_factory=dict)
    """By key, the digest of the value in this node's files when it last read or wrote them."""
    left_out: dict[bytes, bytes] = field(default_factory=dict)
    """These are the last digests of the values that stay in force although the files no longer state them."""


_decode_stored = wire_decoder(Stored)


class LocalSettings:
    """Those of one node."""

    def __init__(self, node: Node, config: Config, acl: AccessControl, on_change: Callable[[], None]) -> None:
        self._on_change = on_change
        self._node = node
        self._config = config
        self._acl = acl
        self._path = node.store.directory.path / FILE
        self.committed = Settings()
        self.pending: list[Edit] = []
        self.stated: Entries = {}
        """What this node's files and command line said at its start."""
        self.failure = ""
        """Why the file could not be written; empty if it is current."""
        self._digests: dict[bytes, bytes] = {}
        self._sorted_users: list[bytes] | None = None
        """These are the users' keys in `_digests`, or None if those have changed."""
        self._left_out: dict[bytes, bytes] = {}
        self._in_force: Entries = {}
        self._uncommitted: set[bytes] = set()
        """These keys are in force only by this node's pending edits."""
        self._at_start: Entries = {}
        """These are the shared parameters and the default user, as the node's files or the defaults gave them."""
        self._saved: dict[bytes, bytes] = {}
        """This is `Settings.saved` of the settings in force."""
        self._repeats_until = -inf

    def start(self, logged: Settings) -> None:
        """Reads the configuration and the file.

        Args:
            logged: what the metadata group is known to have committed.
        Raises: Fatal.
        """
        named = self._acl.start()
        self.stated = self.parameters(self._config.stated) | self.users(named)
        self._at_start = self.parameters(SHARED_PARAMETERS) | self.users([DEFAULT])
        self._digests = {key: digest(value) for key, value in self.stated.items()}
        self._sorted_users = None
        stored = _read(self._path)
        known = stored or Stored(Settings())
        self._audit(sorted({key for key, _ in known.stated.items() ^ self._digests.items()}))
        self.committed = logged if logged.version > known.settings.version else known.settings
        if stored is not None:
            self.pending = stored.pending
            self._enqueue(self._file_edits(stored))
        if self._acl.has_passwords():
            self.stated |= self.users([DEFAULT])
        self._refresh()
        self._config.preview({})
        self.restore_password()
        if self._stored() != known:
            self.save()
        overridden = [key for key, value in self.stated.items() if self._in_force.get(key, value) != value]
        if overridden:
            names = ", ".join(map(printable, sorted(overridden)))
            console.log("warning", f"changed at run time, so the configuration does not apply to: {names}; {_REMEDY}")

    def _audit(self, keys: list[bytes]) -> None:
        users = [key.removeprefix(USER) for key in keys if key.startswith(USER)]
        self._acl.audit.started_with(users, [key for key in keys if not key.startswith(USER)])

    def _file_edits(self, stored: Stored) -> list[Edit]:
        """Returns what has changed since the files last stated it. A deleted parameter returns to its default."""
        lacking = self.stated.keys() - self.committed.entries.keys() if self.committed.shares_files else ()
        before = {key: known for key, known in stored.left_out.items() if key not in lacking} | stored.stated
        new = {key: value for key, value in self.stated.items() if before.get(key) != self._digests[key]}
        removed = [key for key in before if key.startswith(USER) and key not in self.stated and key != DEFAULT_USER]
        deleted = [key for key in stored.stated.keys() - self.stated.keys() if _has_default(key, stored.stated[key])]
        defaults = self.parameters(key.decode() for key in deleted)
        changes = new | dict.fromkeys(removed) | {key: v for key, v in defaults.items() if digest(v) != before[key]}
        self._left_out = {key: before[key] for key in before if key not in self.stated and key not in changes}
        return self.edits(changes, Source.EDITED_FILE)

    def restore_password(self) -> None:
        """At a start, and again once the leader has answered: the files' password holds if the cluster has none."""
        if DEFAULT_USER in self.stated and not is_open(self.stated[DEFAULT_USER]) and self._acl.is_open():
            has_parameter = self.stated.get(REQUIREPASS, [b""]) != [b""]
            key = REQUIREPASS if has_parameter else DEFAULT_USER
            console.log("warning", "the password was removed at run time; the one in this node's configuration holds")
            self._audit([key])
            self.submit(self.edits({key: self.stated[key]}, Source.START_PASSWORD))

    def _file_users(self) -> list[bytes]:
        """The default user cannot be deleted."""
        if self._sorted_users is None:
            self._sorted_users = sorted(key for key in self._digests if key.startswith(USER) and key != DEFAULT_USER)
        return self._sorted_users

    def list_file_users(self) -> None:
        """Tells the cluster which users this node's files have, unless it knows. It remembers only their deletion."""
        own = self._node.settings.id
        if edited(self.committed, own, self.pending).file_users.get(own, []) != self._file_users():
            self.submit([Edit(b"", self._file_users(), source=Source.FILE_USERS)])

    # -- the values in force

    def parameters(self, names: Iterable[str]) -> Entries:
        """Those of some parameters that are shared."""
        shared = SHARED_PARAMETERS.intersection(ALIASES.get(name.lower(), name.lower()) for name in names)
        return {name.encode(): [self._config.table[name].encode("utf-8", "surrogateescape")] for name in sorted(shared)}

    def stated_parameters(self) -> list[bytes]:
        """Returns the names of the shared parameters that this node's files or command line gave at its start."""
        return sorted(key for key in self.stated if not key.startswith(USER) and key != REQUIREPASS)

    def users(self, names: Iterable[bytes]) -> Entries:
        return {USER + name: None if (user := self._acl.users.get(name)) is None else user.rules() for name in names}

    def _refresh(self) -> None:
        """Drops the edits that are committed, and puts what has changed into force."""
        own = self._node.settings.id
        self.pending = [edit for edit in self.pending if edit.number > self.committed.applied.get(own, 0)]
        settings = edited(self.committed, own, [edit for edit in self.pending if edit.seen_version is None])
        self._delete_replaced_users(settings)
        entries, before = dict(settings.entries), self._in_force
        parameters: dict[str, str] = {}
        gone = [(key, self._without_entry(key)) for key in before.keys() - entries.keys()]
        for key, value in _differing(entries, before) + gone:
            if key.startswith(USER) and (value is not None or key != DEFAULT_USER):
                self._acl.put_user(key.removeprefix(USER), value)
            elif value is not None and key.decode() in SHARED_PARAMETERS:
                parameters[key.decode()] = value[0].decode("utf-8", "surrogateescape")
        self._in_force = entries
        self._uncommitted = entries.keys() - self.committed.entries.keys() if self.pending else set()
        has_new_state = any(entries.get(key) != before.get(key) for key in (STANDBY, TAKEOVERS, PAUSE))
        if self._config.adopt(parameters) or has_new_state:
            self._on_change()

    def _without_entry(self, key: bytes) -> Value:
        """Returns the value of a key whose entry has gone. After a dropped edit, that is the node's own value."""
        if key not in self._uncommitted:
            return None
        return self._at_start.get(key, self.stated.get(key) if key in self._digests else None)

    def _delete_replaced_users(self, settings: Settings) -> None:
        """Deletes the users that were deleted and created again since the last refresh, with their connections."""
        for key, _ in self._saved.items() ^ settings.saved.items():
            user = key.removeprefix(CREATED)
            if key.startswith(CREATED) and user in settings.entries and user != DEFAULT_USER:
                self._acl.put_user(user.removeprefix(USER), None)
                self._in_force.pop(user, None)
        self._saved = settings.saved

    def standby_mark(self) -> bytes:
        return b"".join(self._in_force.get(STANDBY) or ())

    def pause(self) -> Value:
        return self._in_force.get(PAUSE)

    def takeovers(self) -> bytes:
        """Returns the encoded records of `state.takeovers`; empty if there are none."""
        return b"".join(self._in_force.get(TAKEOVERS) or ())

    # -- changes

    def edits(self, entries: Entries, source: Source = Source.COMMAND) -> list[Edit]:
        """Edits that replace these users and parameters."""
        default = self._acl.default.rules()
        return [
            Edit(key, value, default_user=default if key == REQUIREPASS else None, source=source)
            for key, value in entries.items()
        ]

    def share_cold_values(self) -> None:
        """A cluster whose `maxmemory` is shared gets `cold-values` too if this node has it, as after an upgrade."""
        is_missing = COLD_VALUES not in self._in_force and b"maxmemory" in self._in_force
        if is_missing and self._config.data.cold_values and (edits := self.edits(self.parameters(["cold-values"]))):
            self.submit(edits)

    def submit(self, edits: list[Edit]) -> None:
        """Records edits that a command has made on this node."""
        # A user of the cluster that is deleted meanwhile must not come back with its old passwords.
        self._enqueue([changed(e, value=None) if e.rules is not None and e.key in self._in_force else e for e in edits])
        self._refresh()
        self.save()

    def author(self, user: bytes, command: str) -> Author:
        """Returns the author of the edits of a command that has just run."""
        key = USER + user
        return Author(key, command, key in self._in_force, self._saved.get(CREATED + key, b""))

    def last_number(self) -> int:
        """Returns the number of this node's last edit."""
        return max([self.committed.applied.get(self._node.settings.id, 0), *(edit.number for edit in self.pending)])

    def _enqueue(self, edits: list[Edit]) -> None:
        self.pending += [changed(edit, number=number) for number, edit in enumerate(edits, self.last_number() + 1)]

    def note_file(self, entries: Entries) -> None:
        """A command has read these from this node's files, or written them there, so they are no edit at a start."""
        if DEFAULT_USER in entries:
            self._digests = {key: known for key, known in self._digests.items() if not key.startswith(USER)}
            self.stated = {key: old for key, old in self.stated.items() if entries.get(key) or not key.startswith(USER)}
        self._digests |= {key: digest(value) for key, value in entries.items() if value is not None}
        self._sorted_users = None

    def adopt(self, settings: Settings, *, is_repair: bool = False) -> bool:
        """Takes over committed settings if they are newer, or for a repair as new. Returns whether they are."""
        if settings.version + is_repair <= self.committed.version:
            return False
        # The cluster has forgotten these deletions before it heard of this node's files.
        revived = sorted((self.committed.entries.keys() - settings.entries.keys()).intersection(self._file_users()))
        before, self.committed = self.committed, settings
        if revived:
            listing = Edit(b"", self._file_users(), source=Source.FILE_USERS)
            self._enqueue([listing, *self.edits(dict.fromkeys(revived))])
        is_own = settings.last_node == self._node.settings.id
        self._repeats_until = -inf if is_own else self._node.now() + REPEAT_SECONDS
        self._refresh()
        if self._node.is_replicated:  # else the file has the same as edits
            self.save()
            self._check_late_logins(before)
        return True

    def _check_late_logins(self, before: Settings) -> None:
        """Checks the logins since a change of users. After a gap in the versions, its time is unknown."""
        settings = self.committed
        is_next = settings.version == before.version + 1
        if is_next and settings.last_node == self._node.settings.id:  # it was in force here before its commit
            return
        changed_us = settings.changed_us if is_next else 0
        for key, _ in _differing(settings.entries, before.entries) if settings.changed_us else []:
            if key.startswith(USER):
                self._acl.check_late_logins(key.removeprefix(USER), changed_us)

    def repeated(self, request: bytes) -> int | None:
        """The result of the cluster's last change, once, if this request has just made it through another node."""
        last, result = self.committed.last_request
        if last != request or self.pending or self._node.now() >= self._repeats_until:
            return None
        self._repeats_until = -inf
        return result

    def for_backup(self) -> Entries:
        """The cluster's entries. `requirepass` is in them only as the default user's hash."""
        return restorable(self._in_force)

    # -- the file

    def _stored(self) -> Stored:
        return Stored(self.committed, self.pending, self._digests, self._left_out)

    def save(self) -> None:
        """Writes the file, or sets `failure`."""
        content = wire_encode(self._stored())
        try:
            self._path.touch(0o600)
            replace_file(self._path, _checksum(content) + content)
        except OSError as error:
            if not self.failure:
                console.log("warning", f"{self._path} cannot be written: {error.strerror}; retrying")
            self.failure = error.strerror or str(error)
        else:
            self.failure = ""


def restorable(entries: Entries) -> Entries:
    """Returns the entries without the password in the clear, and without the states that only the source is in."""
    return {key: value for key, value in entries.items() if key not in (REQUIREPASS, STANDBY, PAUSE)}


def _has_default(key: bytes, last_digest: bytes) -> bool:
    """Returns whether deleting a line is an edit. A password stays, and so does a value that a node sets by itself."""
    is_own = key == SHOWS_CLUSTER and last_digest == digest([b"except-info"])
    return not (key.startswith(USER) or key == REQUIREPASS or is_own)


def _differing(entries: Entries, before: Entries) -> list[tuple[bytes, Value]]:
    """Returns the entries that are new or changed, without a step of Python for each of the others."""
    return list(compress(entries.items(), map(ne, entries.values(), map(before.get, entries, repeat(())))))


def _read(path: Path) -> Stored | None:
    """Raises: Damaged, OSError."""
    content = read_with_zeros(path)[0] if path.exists() else b""
    if not content:
        return None
    if content[:_CRC_BYTES] != _checksum(content[_CRC_BYTES:]):
        raise Damaged(str(path), "has a wrong checksum; it may be deleted, and is then rebuilt from the log")
    stored: Stored = _decode_stored(content[_CRC_BYTES:])
    return stored


def apply_stored_parameters(config: Config) -> None:
    """Puts the parameters that shape values into force, before a start loads the keys and replays the log."""
    directory = Path(config.directory)
    entries, stated = _stored_entries(directory), {ALIASES.get(name.lower(), name.lower()) for name in config.stated}
    stored = _read_leniently(directory) or Stored(Settings())
    before, values = stored.left_out | stored.stated, {}
    for name in ENCODING_LIMITS:
        has_line = name in stated or name.encode() in stored.stated
        is_edited = has_line and before.get(name.encode()) != digest([config.table[name].encode()])
        if (value := entries.get(name.encode())) and not is_edited:
            values[name] = value[0].decode()
    config.preview(values)
    config.data.cold_values |= has_cold_values(directory)


def has_cold_values(directory: Path) -> bool:
    """Whether the settings in a data directory turn them on. The start has to know that before it loads the keys."""
    return _stored_entries(directory).get(COLD_VALUES, [b"no"]) != [b"no"]


def stored_maxmemory(directory: Path) -> int:
    """The `maxmemory` in a data directory's settings; 0: they have none."""
    return int((_stored_entries(directory).get(b"maxmemory") or [b"0"])[0])


def stored_standby_mark(directory: Path) -> bytes:
    """Returns the mark in a data directory's settings; empty if they have none."""
    return b"".join(_stored_entries(directory).get(STANDBY) or ())


def has_stored_takeover(directory: Path) -> bool:
    """Returns whether a data directory's settings record a takeover from Redis."""
    return bool(takeovers_of(b"".join(_stored_entries(directory).get(TAKEOVERS) or ())))


def last_known_users(config: Config) -> dict[bytes, User]:
    """Returns the users in a node's configuration and data directory, before its server exists."""
    try:
        users = check_users(config)
    except Fatal:
        return {}  # the start reports it
    for key, rules in _stored_entries(Path(config.directory)).items():
        if key.startswith(USER):
            users[key.removeprefix(USER)] = user_from(key.removeprefix(USER), rules or [])
    return users


def _read_leniently(directory: Path) -> Stored | None:
    try:
        return _read(directory / FILE)
    except Damaged, OSError:
        return None  # the start reports it


def _stored_entries(directory: Path) -> Entries:
    if (stored := _read_leniently(directory)) is None:
        return {}
    entries = stored.settings.entries | {edit.key: edit.value for edit in stored.pending}
    with_rules = edited(stored.settings, 0, stored.pending).entries
    return entries | {key: value for key, value in with_rules.items() if key.startswith(USER)}


def _checksum(content: bytes) -> bytes:
    return crc32(content).to_bytes(_CRC_BYTES, "big")
