"""The users and shared parameters in force on this node: the cluster's, and its own edits that are not committed yet.
Its configuration is only a source of edits: a start submits what has changed there since the previous start.

Both are in a file of the data directory. A restart therefore begins with them, even on a witness, before the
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
from makoredis.base.levels import LEVEL_MIN
from makoredis.base.record import Wire, changed, field, wire_decoder, wire_encode
from makoredis.cluster.node import Node
from makoredis.server.acl.control import AccessControl, check_users, default_user
from makoredis.server.config.config import Config
from makoredis.server.config.parameters import ALIASES, PARAMETERS
from makoredis.server.settings.model import (
    COLD_VALUES,
    CREATED,
    DEFAULT_USER,
    ENCODING_LIMITS,
    LOGINS,
    PAUSE,
    REQUIREPASS,
    SENTINEL_LOGIN,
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
        self.of_files: Entries = {}
        """What this node's files and command line said at its start."""
        self.failure = ""
        """Why the file could not be written; empty if it is current."""
        self._digests: dict[bytes, bytes] = {}
        self._left_out: dict[bytes, bytes] = {}
        self._in_force: Entries = {}
        self._unlogged: Entries = {}
        """These stated values stand in for missing entries, until the settings are whole."""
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
        self.of_files = self.parameters(self._config.stated) | self.users(named)
        self._digests = {key: digest(value) for key, value in self.of_files.items()}
        stored = _read(self._path)
        known = stored or Stored(Settings())
        self._audit(sorted({key for key, _ in known.stated.items() ^ self._digests.items()}))
        self.committed = logged if logged.version > known.settings.version else known.settings
        if stored is not None:
            self.pending = stored.pending
            self._enqueue(self._file_edits(stored))
        if REQUIREPASS in self.of_files and self._acl.has_passwords():
            self.of_files |= self.users([DEFAULT])
        self._unlogged = self.of_files
        self._refresh()
        self._config.preview({})
        self.restore_guards()
        if self._stored() != known or (stored is None and self._node.is_replicated):  # the next start compares
            self.save()

    def digests(self) -> dict[bytes, bytes]:
        """Returns the digests of the stated values that are not the defaults, for a comparison between nodes."""
        return {key: digest(value) for key, value in self.of_files.items() if value != _default(key)}

    def report_overridden(self) -> None:
        """Logs where the cluster's values are not those of this node's files."""
        if keys := [key for key, value in self.of_files.items() if self._value(key) != value]:
            names, remedy = ", ".join(map(printable, sorted(keys))), "change them with CONFIG SET or ACL SETUSER"
            console.log("warning", f"changed at run time, so the configuration does not apply to: {names}; {remedy}")
        if REQUIREPASS in self._left_out and self._config.requirepass:
            console.log("warning", 'the password stays without its line; CONFIG SET requirepass "" removes it')

    def _audit(self, keys: list[bytes]) -> None:
        users = [key.removeprefix(USER) for key in keys if key.startswith(USER)]
        self._acl.audit.started_with(users, [key for key in keys if not key.startswith(USER)])

    def _file_edits(self, stored: Stored) -> list[Edit]:
        """Returns what has changed since the files last stated it. A deleted parameter returns to its default."""
        before = stored.left_out | stored.stated
        new = {key: value for key, value in self.of_files.items() if before.get(key) != self._digests[key]}
        removed = [key for key in before if key.startswith(USER) and key not in self.of_files and key != DEFAULT_USER]
        deleted = [key for key in stored.stated.keys() - self.of_files.keys() if _has_default(key, stored.stated[key])]
        defaults = self.parameters(key.decode() for key in deleted)
        changes = new | dict.fromkeys(removed) | {key: v for key, v in defaults.items() if digest(v) != before[key]}
        self._left_out = {key: before[key] for key in before if key not in self.of_files and key not in changes}
        return self.edits(changes, Source.EDITED_FILE)

    def restore_guards(self) -> None:
        """Submits the logins of this node's files that the cluster lacks, so that no port is left open."""
        stated, keys = self.of_files, list[bytes]()
        default = stated.get(DEFAULT_USER)
        lacks_password = default is not None and not is_open(default) and self._acl.is_open()
        if lacks_password or self._is_lacking(DEFAULT_USER):
            keys.append(REQUIREPASS if stated.get(REQUIREPASS, [b""]) != [b""] else DEFAULT_USER)
        if self._is_lacking(SENTINEL_LOGIN[1]):
            keys += filter(self._is_lacking, SENTINEL_LOGIN)
        if keys:
            names = ", ".join(map(printable, keys))
            console.log("warning", f"the cluster has no such login, so this node's configuration holds for: {names}")
            self._audit(keys)
            self.submit([Edit(key, stated[key], default_user=default, source=Source.START_PASSWORD) for key in keys])

    def _is_lacking(self, key: bytes) -> bool:
        return key in self.of_files and key not in self._in_force and self._value(key) != self.of_files[key]

    def list_file_users(self) -> None:
        """At feature level 10, tells a leader of 0.10.0 whose deletions it has to remember for this node's files."""
        if self._node.levels.active == LEVEL_MIN:
            keys = sorted(key for key in {*self.of_files, *self._digests} - {DEFAULT_USER} if key.startswith(USER))
            own = self._node.settings.id
            if edited(self.committed, own, self.pending).file_users.get(own, []) != keys:
                self.submit([Edit(b"", keys, source=Source.FILE_USERS)])

    # -- the values in force

    def parameters(self, names: Iterable[str]) -> Entries:
        """Those of some parameters that are shared."""
        shared = SHARED_PARAMETERS.intersection(ALIASES.get(name.lower(), name.lower()) for name in names)
        return {name.encode(): [self._config.table[name].encode("utf-8", "surrogateescape")] for name in sorted(shared)}

    def stated_parameters(self) -> list[bytes]:
        """Returns the names of the shared parameters that this node's files or command line gave at its start."""
        return sorted(key for key in self.of_files if not key.startswith(USER) and key != REQUIREPASS)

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
        gone, self._in_force = before.keys() - entries.keys(), entries
        if settings.is_whole:
            gone |= self._unlogged.keys() - entries.keys()
            self._unlogged = {}
        for key, value in _differing(entries, before) + [(key, self._value(key)) for key in sorted(gone)]:
            if key.startswith(USER) and (value is not None or key != DEFAULT_USER):
                self._acl.put_user(key.removeprefix(USER), value)
            elif value is not None and key.decode() in SHARED_PARAMETERS:
                parameters[key.decode()] = value[0].decode("utf-8", "surrogateescape")
        has_new_state = any(entries.get(key) != before.get(key) for key in (STANDBY, TAKEOVERS, PAUSE))
        if self._config.adopt(parameters) or has_new_state:
            self._on_change()

    def _value(self, key: bytes) -> Value:
        return self._in_force[key] if key in self._in_force else self._unlogged.get(key) or _default(key)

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
        self._digests |= {key: digest(value) for key, value in entries.items() if value is not None}

    def adopt(self, settings: Settings, *, is_repair: bool = False) -> bool:
        """Takes over committed settings if they are newer, or for a repair as new. Returns whether they are."""
        if settings.version + is_repair <= self.committed.version:
            return False
        before, self.committed = self.committed, settings
        is_own = settings.last_node == self._node.settings.id
        self._repeats_until = -inf if is_own else self._node.now() + REPEAT_SECONDS
        self._refresh()
        if settings.is_whole and not before.is_whole and self._acl.early_logins is not None:  # before the confirmation
            self.restore_guards()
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
        """Returns the values that a copy gets, except for the `stated` ones. A restore tells the two apart."""
        stated = self.stated
        return {key: value for key, value in restorable(self._unlogged | self._in_force).items() if key not in stated}

    @property
    def stated(self) -> Entries:
        """The values that a copy gets and that this node's files state too."""
        return restorable({key: value for key, value in self.of_files.items() if self._value(key) == value})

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
    """Returns the entries without the logins in clear text, and without the states that only the source is in."""
    return {key: value for key, value in entries.items() if key not in (*LOGINS, STANDBY, PAUSE)}


def _default(key: bytes) -> Value:
    """Returns the value of a key that has no entry."""
    name = key.decode("latin-1")
    if name in SHARED_PARAMETERS:
        return [PARAMETERS[name].default.encode()]
    return default_user().rules() if key == DEFAULT_USER else None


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
        value = entries.get(name.encode(), _default(name.encode()) if has_line and stored.settings.is_whole else None)
        if value and not is_edited:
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
    if (stored := _read_leniently(Path(config.directory))) is not None and stored.settings.is_whole:
        users = {DEFAULT: users[DEFAULT]}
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
