"""The cluster's users and shared parameters as a value, and the edits that change it. Passwords of users are hashes."""

from collections.abc import Callable, Collection, Iterable
from contextlib import suppress
from enum import IntEnum
from hashlib import sha256
from itertools import filterfalse, repeat

from makoredis.base.record import Wire, changed, field, wire_decoder, wire_encode
from makoredis.commands.table import TABLE
from makoredis.server.users.selector import BadRule
from makoredis.server.users.user import DEFAULT, User, password_rules, user_from

ENCODING_LIMITS = (
    *("hash-max-listpack-entries", "hash-max-listpack-value", "list-max-listpack-size", "hll-sparse-max-bytes"),
    *("set-max-intset-entries", "set-max-listpack-entries", "set-max-listpack-value"),
    *("zset-max-listpack-entries", "zset-max-listpack-value", "stream-node-max-bytes", "stream-node-max-entries"),
)
COLD_VALUES = b"cold-values"
SHOWS_CLUSTER = b"shows-cluster"
SHARED_PARAMETERS = frozenset((
    *("requirepass", "acl-pubsub-default", "maxmemory", "maxmemory-policy", "maxmemory-clients", "cold-values"),
    *("notify-keyspace-events", "min-replicas-to-write", "shows-cluster", *ENCODING_LIMITS),
    *("sentinel-master-name", "sentinel-user", "sentinel-pass"),
))  # fmt: skip

USER = b"user "
"""Begins a user's key. A parameter's key is its name."""
DEFAULT_USER = USER + DEFAULT
REQUIREPASS = b"requirepass"
SENTINEL_LOGIN = (b"sentinel-user", b"sentinel-pass")
LOGINS = (REQUIREPASS, *SENTINEL_LOGIN)
"""These parameters are in clear text, so no copy has them."""
PAUSE = b"pause"
"""Its value is `Pause.shared_value`. From feature level 10 on."""
NO_PAUSE = [b"0", b"0"]
"""This value ends a pause. Any other one can only extend it."""
CREATED = b"created "
"""With a user's key behind it, this key of `Settings.saved` identifies the edit that created the user (docs/adr/0278).
All releases pass such a key on unchanged, so it needs no feature level."""

Value = list[bytes] | None
"""A parameter's value as one word, or a user's rules; None for a deleted user."""
Entries = dict[bytes, Value]
SAVED_DELETED_MAX = 1000
"""`Settings.saved` keeps the digests of this many deleted users, and forgets the oldest first."""


class Source(IntEnum):
    """Why a node submits a value."""

    COMMAND = 0
    EDITED_FILE = 1
    """Its files had another at its previous start."""
    SAVED_FILE = 2
    """ACL SAVE or CONFIG REWRITE has written it. Another node that reads the same file must not take it for an edit."""
    START_PASSWORD = 3
    """The node's files have a login that guards a port. It counts only while the cluster has no such guard."""
    FILE_USERS = 4
    """For `Settings.file_users`."""


class Author(Wire):
    """The user whose command has made an edit, as its node knew it. Fields are a file format."""

    key: bytes
    command: str
    is_entry: bool
    """Whether the cluster's settings had the user. Otherwise it was only in files."""
    created: bytes
    """This is its value under `CREATED`, which differs for a new user of the same name."""


class Edit(Wire):
    """One change of one user or parameter. Fields are a file format."""

    key: bytes
    value: Value
    """With `rules`: the user at the submitting node, for a cluster that has none of that name."""
    rules: list[bytes] | None = None
    """Of ACL SETUSER."""
    allows_all_channels: bool = False
    """`acl-pubsub-default`, for `rules`."""
    default_user: Value = None
    """Of `requirepass`: as `value` with `rules`."""
    source: Source = Source.COMMAND
    number: int = 0
    """Grows at each node, so that an edit is applied once."""
    request: tuple[bytes, int] = (b"", 0)
    """A digest of the ACL command, and how many users it has deleted."""
    seen_version: int | None = None
    """Makes it a compare-and-set: it is dropped if another such edit was committed after that version."""
    author: Author | None = None
    """The edit is dropped if this user has lost the right to it; from feature level 10 on."""


class Settings(Wire):
    """Fields are a file format: a new one goes last, with a default."""

    version: int = 0
    entries: Entries = field(default_factory=dict)
    """A missing parameter has its default, and a missing user does not exist. But see `is_whole`."""
    applied: dict[int, int] = field(default_factory=dict)
    """By node, the number of its last edit."""
    saved: dict[bytes, bytes] = field(default_factory=dict)
    """By key, the digest of the value that a node has last written to a file. See also `CREATED`."""
    shares_files: bool = False
    """Only 0.10.0 reads this: whether some node's files have been logged, because another one came by `--join`."""
    last_request: tuple[bytes, int] = (b"", 0)
    last_node: int = 0
    """Of the last edit."""
    file_users: dict[int, list[bytes]] = field(default_factory=dict)
    """Only 0.10.0 reads this: by node, the users in its files, whose deletion that release has to remember."""
    compared_version: int = 0
    """The version that the last edit with a `seen_version` has made."""
    changed_us: int = 0
    """The leader has made this version at this time of its wall clock; from feature level 10 on."""
    dropped: dict[int, int] = field(default_factory=dict)
    """By node, the number of its last edit whose author had lost the right to it."""
    is_whole: bool = False
    """Whether the members' files are logged. Until then, as at feature level 10, they stand in for missing entries."""


decode_settings: Callable[[bytes], Settings] = wire_decoder(Settings)
decode_edits: Callable[[bytes], list[Edit]] = wire_decoder(list[Edit])


def decides_rights(key: bytes) -> bool:
    """Returns whether an entry decides what clients may do. A parameter that only tunes the cluster does not."""
    return key in LOGINS or key.decode("latin-1") not in SHARED_PARAMETERS


def digest(value: Value) -> bytes:
    return sha256(wire_encode(value)).digest()


def edited(settings: Settings, node: int, edits: Iterable[Edit]) -> Settings:
    """The next version, with a node's edits; the same object if it has them all."""
    new = [edit for edit in edits if edit.number > settings.applied.get(node, 0)]
    if not new:
        return settings
    entries, saved = dict(settings.entries), dict(settings.saved)
    file_users, compared = dict(settings.file_users), settings.compared_version
    dropped, author, is_allowed = dict(settings.dropped), None, True
    for edit in new:
        if edit.author != author:  # so a command that revokes its own right is applied whole
            author, is_allowed = edit.author, edit.author is None or _has_right(edit.author, entries, saved)
        if not is_allowed:
            dropped[node] = edit.number
            continue
        if edit.seen_version is not None:
            if edit.seen_version < compared:
                continue
            compared = settings.version + 1
        if edit.source is Source.SAVED_FILE:
            saved[edit.key] = digest(edit.value)
            continue
        if edit.source is Source.FILE_USERS:
            file_users[node] = edit.value or []
            continue
        changes = _changes(entries, edit)
        if edit.source is Source.START_PASSWORD and not _adds_guard(entries, changes):
            continue
        if edit.source is Source.EDITED_FILE:
            if saved.get(edit.key) == digest(edit.value) or _removes_password(entries, changes):
                continue
            saved.pop(edit.key, None)
        if _creates_user(entries, edit, is_whole=settings.is_whole):
            saved[CREATED + edit.key] = b"%d %d" % (node, edit.number)
        entries.update(changes)
    applied, request = {**settings.applied, node: new[-1].number}, new[-1].request if is_allowed else (b"", 0)
    version, shares, is_whole = settings.version + 1, settings.shares_files, settings.is_whole
    return Settings(version, entries, applied, saved, shares, request, node, file_users, compared, 0, dropped, is_whole)


def _has_right(author: Author, entries: Entries, saved: dict[bytes, bytes]) -> bool:
    if author.key not in entries:
        return not author.is_entry
    rules = entries[author.key]
    if rules is None or saved.get(CREATED + author.key, b"") != author.created:
        return False
    return user_from(b"", rules).check(TABLE[author.command], author.command.encode().split(b"|")) is None


def _creates_user(entries: Entries, edit: Edit, *, is_whole: bool) -> bool:
    if edit.key == DEFAULT_USER or not edit.key.startswith(USER) or (edit.rules is None and edit.value is None):
        return False
    return entries.get(edit.key, None if is_whole else edit.value) is None


def pruned(settings: Settings, nodes: Collection[int]) -> Settings:
    """Returns the settings without the numbers of other nodes' edits and, if they are whole, without deleted users."""
    entries, saved = settings.entries, dict(settings.saved)
    if settings.is_whole and None in entries.values():
        entries = {key: value for key, value in entries.items() if value is not None}
    missing = [*filterfalse(entries.__contains__, map(bytes.removeprefix, saved, repeat(CREATED)))]
    for key in missing:
        saved.pop(CREATED + key, None)
    for key in [key for key in missing if key.startswith(USER)][:-SAVED_DELETED_MAX]:
        saved.pop(key, None)
    applied = {node: number for node, number in settings.applied.items() if node in nodes}
    dropped = {node: number for node, number in settings.dropped.items() if node in nodes}
    return changed(settings, entries=entries, applied=applied, saved=saved, dropped=dropped)


def with_files(settings: Settings, stated: Entries, *, is_whole: bool) -> Settings:
    """Returns the settings with the values of one node's files where there are no others."""
    logged = changed(settings, entries=stated | settings.entries, shares_files=True)
    return changed(logged, is_whole=True, file_users={}) if is_whole else logged


def _changes(entries: Entries, edit: Edit) -> Entries:
    if edit.key == REQUIREPASS:
        assert edit.value is not None
        default = _with_rules(entries.get(DEFAULT_USER, edit.default_user), password_rules(edit.value[0]), False)
        return {REQUIREPASS: edit.value, DEFAULT_USER: default}
    if edit.key == PAUSE and edit.value != NO_PAUSE:
        return {PAUSE: _extended(entries.get(PAUSE) or NO_PAUSE, edit.value or NO_PAUSE)}
    if edit.rules is None:
        return {edit.key: edit.value}
    return {edit.key: _with_rules(entries.get(edit.key, edit.value), edit.rules, edit.allows_all_channels)}


def _extended(old: list[bytes], new: list[bytes]) -> list[bytes]:
    """Returns a pause that covers both. The new end stays in it, because nodes follow only a value that has changed."""
    return new if int(new[0]) >= int(old[0]) else [old[0], max(old[1], new[1], key=int), new[0]]


def _with_rules(value: Value, rules: list[bytes], allows_all_channels: bool) -> list[bytes]:
    user = User(b"", allows_all_channels=allows_all_channels) if value is None else user_from(b"", value)
    for rule in rules:
        with suppress(BadRule):  # a client of another node has removed the same password
            user.apply(rule, allows_all_channels=allows_all_channels)
    return user.rules()


def is_open(rules: Value) -> bool:
    """Whether a user needs no password."""
    return rules is not None and user_from(b"", rules).is_open()


def _removes_password(entries: Entries, changes: Entries) -> bool:
    return DEFAULT_USER in entries and not is_open(entries[DEFAULT_USER]) and is_open(changes.get(DEFAULT_USER))


def _adds_guard(entries: Entries, changes: Entries) -> bool:
    if is_open(entries.get(DEFAULT_USER)) and DEFAULT_USER in changes:
        return not is_open(changes[DEFAULT_USER])
    return entries.keys().isdisjoint(changes.keys() - {REQUIREPASS})
