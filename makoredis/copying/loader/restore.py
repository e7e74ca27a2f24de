"""What restores of a file and of an archive share: their options, their checks, the order of their writes.

A *whole* restore makes the target equal to the backup. A *partial* one (`--match`, `--db`) writes only the selected
keys into a live database, and deletes nothing.
"""

import argparse
import hashlib
import secrets
import sys
import time
from collections import Counter
from collections.abc import Iterable, Iterator
from copy import copy
from dataclasses import replace
from pathlib import PurePath
from typing import Any

from makoredis.base.config import SECRET_PARAMETERS
from makoredis.base.record import record
from makoredis.client.wire import Address, Failed, Refused, Words, database_sizes, shown
from makoredis.copying import protection
from makoredis.copying.loader import settings
from makoredis.copying.loader.backup_file import damaged_texts, lacking_texts, left_out_text
from makoredis.copying.loader.bulk import Bulk, Item
from makoredis.copying.loader.copy_mark import CopyMark, is_empty
from makoredis.copying.loader.load import Existing, Load, ending_with
from makoredis.copying.loader.requests import field_deadlines
from makoredis.copying.loader.selection import Selection
from makoredis.copying.loader.takeover_records import Records
from makoredis.copying.loader.target import Request, Target, as_dict
from makoredis.data.keyspace import Keyspace
from makoredis.search.catalog import definitions as indexes_of
from makoredis.search.catalog import index_entry
from makoredis.server.settings.model import DEFAULT_USER, USER, Entries
from makoredis.server.state.takeovers import TAKEOVERS, records_in
from makoredis.server.users.user import DEFAULT, user_from

NOTHING_RESTORED = "nothing was restored"
CLOCK_MARGIN_MS = 60_000
"""A key that expires within this time may have expired by the cluster's clock."""
MINUTE_MS = 60_000


@record
class Wanted:
    """The options of the command."""

    replaces: bool = False
    users: bool = False
    patterns: tuple[bytes, ...] = ()
    databases: tuple[int, ...] = ()
    extension_ms: int = 0
    is_dry_run: bool = False
    patience_seconds: float = 120.0
    source: str = "a backup"
    """The target's mark names the backup by this text."""


def wanted_of(options: argparse.Namespace) -> Wanted:
    patterns, databases = tuple(options.match or ()), tuple(options.db or ())
    extension_ms = options.keep_expired // 1000
    source = PurePath(str(options.file)).name
    return Wanted(
        options.replace, options.users, patterns, databases, extension_ms, options.dry_run, options.timeout, source
    )


def _masked(name: bytes, value: bytes) -> bytes:
    return b"PASSWORD" if value and name.decode() in SECRET_PARAMETERS else value


class Restore:
    """`select` for each piece of the backup, `check`, then `write`. Methods raise Failed and Refused."""

    def __init__(self, address: Address, wanted: Wanted, identity: str) -> None:
        """Refuses at once what does not depend on the backup. `identity` is a file's checksum, or an archive's id."""
        self._wanted = wanted
        selected = identity, sorted(wanted.patterns), sorted(wanted.databases)
        self._identity = hashlib.sha256(repr(selected).encode()).hexdigest()
        """A restore of other keys of the same backup does not finish this one."""
        self._selection = Selection(wanted.patterns, wanted.databases, wanted.extension_ms)
        self._is_whole = not self._selection.is_partial
        self._target = Target(address, wanted.patience_seconds)
        partly = Existing.OVERWRITTEN if wanted.replaces else Existing.KEPT
        self._load = Load(self._target, Existing.FLUSHED if self._is_whole else partly)
        self._deadlines = Counter[tuple[int, int]]()
        """The numbers of keys, by database and by the minute in which they expire; 0 for those that do not."""
        self._before: list[Words] = []
        self._settings: Entries = {}
        self._present: dict[bytes, bytes] = {}
        """These are the target's values of the backup's parameters."""
        self._locks = False
        """Whether the target needs no password, and the backup's default user protects its keys."""
        self._libraries = 0
        self._takeovers: Records | None = None
        """The target has these records, and a whole restore ends them."""
        self._hides_keys = self._is_whole
        """The target is empty or is replaced, so its clients get no key until the restore has ended."""
        self._warnings: list[str] = []
        self._left_out: list[str] = []
        """These definitions were asked for, and cannot be restored."""
        self._lacking: list[str] = []
        """This names what a backup of half a copy lacks. Its target stays marked."""
        try:
            self._deleted = self._count_present()
        except BaseException:
            self.close()
            raise

    def close(self) -> None:
        self._target.close()

    def _count_present(self) -> int:
        """The keys that a whole restore deletes."""
        if not self._is_whole:
            return 0
        wire = self._target.wire()
        try:
            keys = sum(database_sizes(wire).values())
        except Refused as error:
            raise Failed(self._target.explained(str(error))) from None
        libraries = [] if self._wanted.replaces else self._target.ask(b"FUNCTION", b"LIST")
        if (keys or libraries) and not self._wanted.replaces:
            count = len(libraries) if isinstance(libraries, list) else 0
            remedy = "--replace deletes them first, and --match or --db restores some keys beside them"
            raise Failed(f"there are {keys:,} keys and {count} function libraries already; {remedy}")
        return keys

    def select(self, piece: list[Item], moment_ms: int, entries: Entries) -> list[Item]:
        """Returns the keys to be written, which have passed their checks."""
        items = self._selection.take(piece, moment_ms, entries)
        self._load.inspect(items)
        for item in items:
            if isinstance(item, Bulk):
                self._deadlines[item.db, 0] += item.deadlines.count(0)
                self._deadlines.update([(item.db, each // MINUTE_MS) for each in filter(None, item.deadlines)])
            elif not field_deadlines(item.value):  # others may go with their fields
                self._deadlines[item.db, item.deadline_ms // MINUTE_MS] += 1
        return items

    def select_again(self, piece: list[Item], moment_ms: int, entries: Entries) -> list[Item]:
        """The same keys in a second reading of the backup."""
        return copy(self._selection).take(piece, moment_ms, entries)

    def requests(self, items: Iterable[Item]) -> Iterator[Request]:
        return self._load.requests(items)

    def check(self, definitions: Keyspace, entries: Entries, of_files: Entries) -> None:
        """Takes the backup's libraries, indexes, users and parameters, and checks all that remains."""
        if self._is_whole:
            self._check_takeovers()
            self._libraries = len(definitions.libraries)
            self._before = [
                *([(b"FLUSHALL",), (b"FUNCTION", b"FLUSH")] if self._wanted.replaces else ()),
                *((b"FUNCTION", b"LOAD", b"REPLACE", source) for source in definitions.libraries.values()),
                *((b"MAKO", b"DEFINE", name, content) for name, content in definitions.catalog.items()),
            ]
        elif not self._load.total:
            hint = f"; {self._selection.expired:,} have expired since (--keep-expired)" * bool(self._selection.expired)
            raise Failed(f"the backup has no key that --match and --db select{hint}")
        else:
            self._before = self._missing_definitions(definitions.catalog)
        self._lacking = lacking_texts(records_in(entries))
        for each in records_in(entries):
            self._warnings.append(f"the backup is from an unfinished {each.kind}, so it may lack keys of {each.source}")
        entries = {key: value for key, value in entries.items() if key != TAKEOVERS}
        own = self._own_parameters(entries, of_files) if self._is_whole else set()
        entries = self._settable({key: value for key, value in of_files.items() if key not in own}) | entries
        self._settings = self._wanted_settings({key: value for key, value in entries.items() if key not in own})
        commands = settings.commands_of(self._settings, self._target)
        capacity = self._load.check([*self._before, *commands])
        if not capacity.is_known:
            self._warnings.append("the target's memory and disk space are not checked, because INFO was refused")
        if self._load.eviction_warning:
            self._warnings.append(self._load.eviction_warning)
        settings.check_transactions(commands, self._target)
        for key, reason in settings.unsuitable(self._settings, capacity, self._load.sizes).items():
            del self._settings[key]
            self._warnings.append(f"the backup's {key.decode()} is left out: {reason}")
        self._deleted = self._count_present()  # clients may have written during a long download
        if self._lacking and (self._deleted or (self._wanted.replaces and self._load.present)):
            remedy = "restore another backup or moment, or restore this one into an empty target"
            raise Failed(f"the backup lacks {self._lacking[0]}, so it replaces no data; {remedy}")

    def _check_takeovers(self) -> None:
        """A record that stayed would make the next `follow --replace` delete the restored keys as stale."""
        if sources := as_dict(self._target.look(b"MAKO", b"STATUS", b"LOCAL") or []).get("takeovers"):
            self._takeovers = Records(self._target)
            unfinished = f"the target's unfinished takeover from {', '.join(sources)}"
            if not self._wanted.replaces:
                raise Failed(f"{unfinished} may still write; --replace ends it")
            self._takeovers.read()  # the user may lack the right
            self._warnings.append(f"the restore ends {unfinished}")

    def _missing_definitions(self, catalog: dict[bytes, bytes]) -> list[Words]:
        """The commands that create the indexes and dictionaries which the target lacks, if all their keys are selected.

        A flush of database 0 deletes them with the keys. Those that are left out get a warning.
        """
        wanted = self._wanted
        if not catalog or (wanted.databases and 0 not in wanted.databases):
            return []
        (words,) = self._target.send([(0, (b"MAKO", b"DEFINITIONS"))])
        present = dict(zip(words[::2], words[1::2])) if isinstance(words, list) else {}
        missing = {name: content for name, content in catalog.items() if name not in present}
        taken = {alias for each in indexes_of(present) for alias in (each.name, *each.aliases)}
        clashing = {index_entry(each.name) for each in indexes_of(missing) if taken & {each.name, *each.aliases}}
        are_wanted = not wanted.patterns or b"*" in wanted.patterns
        if not are_wanted:
            reason, left_out = "only --match '*' restores them", set(missing)
        elif not isinstance(words, list) or (missing and not self._may_send(b"MAKO", b"DEFINE", *min(missing.items()))):
            reason, left_out = "the user needs +mako|definitions +mako|define", set(missing)
        else:
            reason, left_out = "another index has the name or an alias", clashing
        if left_out:
            names = ", ".join(shown(name[1:]) for name in sorted(left_out))
            self._warnings.append(f"the backup's search indexes or dictionaries {names} are left out: {reason}")
            self._left_out += [f"the search indexes or dictionaries {names}"] * are_wanted
        return [(b"MAKO", b"DEFINE", name, content) for name, content in missing.items() if name not in left_out]

    def _may_send(self, *words: bytes) -> bool:
        try:
            self._target.rehearse([words])
        except Failed:
            return False
        return True

    def _own_parameters(self, entries: Entries, of_files: Entries) -> set[bytes]:
        """Returns the backup's parameters that yield to the target's, and warns of those that differ."""
        values = {key: value for key, value in (of_files | entries).items() if not key.startswith(USER)}
        self._present = settings.present_values(values, self._target)
        own = settings.own_parameters(entries, of_files, self._target)
        for key in sorted(own):
            if (value := values[key]) and value[0] != self._present.get(key):
                remedy = f"CONFIG SET {key.decode()} {shown(_masked(key, value[0]))} takes the backup's"
                self._warnings.append(f"the backup's {key.decode()} is left out: the target keeps its own; {remedy}")
        return own

    def _changed_parameters(self) -> dict[str, str]:
        changed = {key: value[0] for key, value in self._settings.items() if value and not key.startswith(USER)}
        changed = {key: value for key, value in changed.items() if value != self._present.get(key)}
        return {key.decode(): _masked(key, value).decode() for key, value in changed.items()}

    def _settable(self, of_files: Entries) -> Entries:
        """Leaves out the parameters of the source's files that the target has already, or takes only from a file."""
        entries = dict(of_files)
        for key, value in of_files.items() if self._is_whole else ():
            if key.startswith(USER) or value is None:
                continue
            if self._present.get(key) == value[0]:
                del entries[key]
            elif not self._may_send(b"CONFIG", b"SET", key, *value):
                del entries[key]
                remedy = f"make sure that the target's configuration sets it to {shown(_masked(key, value[0]))}"
                self._warnings.append(f"the backup's {key.decode()} is left out: CONFIG SET is refused; {remedy}")
        return entries

    def _wanted_settings(self, entries: Entries) -> Entries:
        users = {key: value for key, value in entries.items() if settings.is_of_users(key)}
        if rules := users.get(DEFAULT_USER):
            source, address = user_from(DEFAULT, rules), self._target.address
            if protection.is_adopted(source, address):
                self._locks = protection.is_exposed(source, protection.default_user(address))
            else:
                del users[DEFAULT_USER]
        if self._wanted.users and DEFAULT_USER not in users and not settings.has_users(self._target):
            cause = "a backup of version 0.7.0 or earlier lacks the users and passwords of configuration files"
            self._warnings.append(f"the backup has no password for the default user, so the target stays open; {cause}")
        if users and not self._wanted.users and (not self._is_whole or settings.has_users(self._target)):
            if self._locks:
                raise protection.open_copy(self._target.address, offers_users=True)
            if self._is_whole:
                self._warnings.append("the target keeps its users and passwords; --users restores the backup's")
            users = {}
        parameters = {key: value for key, value in entries.items() if not settings.is_of_users(key)}
        return parameters | users if self._is_whole else users

    def write(self, requests: Iterable[Request]) -> None:
        """Does nothing in a dry run."""
        for text in self._warnings:
            print(f"makoctl: warning: {text}", file=sys.stderr, flush=True)
        if self._wanted.is_dry_run:
            return
        target, load = self._target, self._load
        mark = CopyMark(target, "restore", self._wanted.source, self._identity)
        self._hides_keys = self._is_whole or is_empty(target)
        print(f"makoctl: writing {load.total:,} keys; if this is killed, {self._advice()}", file=sys.stderr, flush=True)
        limits = {key: value for key, value in self._settings.items() if settings.is_encoding_limit(key)}
        with ending_with(lambda: f"the restore is partial, and {self._advice()}"):
            mark.set(hides_keys=self._hides_keys, replaces_all=self._is_whole)
            if self._locks:
                self._lock()
            if self._takeovers is not None:
                self._takeovers.fence(lambda each: True)
            for words in self._before:
                target.ask(*words)
            if self._takeovers is not None:
                self._takeovers.update(lambda all: [])
            settings.apply(settings.commands_of(limits, target), target)
            load.write(requests)
            if self._is_whole:
                self._check_kept()
            if self._lacking:
                keep = "`makoctl each MAKO RESTORE ABANDON` keeps what it has"
                self._lacking = [f"{self._lacking[0]}, so the target stays marked as unfinished; {keep}"]
            else:
                mark.clear()
        with ending_with("all keys were restored"):  # these may refuse writes, or end this connection
            others = {key: value for key, value in self._settings.items() if key not in limits}
            settings.apply(settings.commands_of(others, target), target)

    def _lock(self) -> None:
        """Gives the default user the backup's passwords before the first key, and a random one for this tool.

        Its rights come last, because they may be too few for the restore. That step removes the random password.
        """
        target, password = self._target, secrets.token_hex()
        hashes = [rule for rule in self._settings[DEFAULT_USER] or () if rule.startswith(b"#")]
        target.ask(b"ACL", b"SETUSER", DEFAULT, *hashes, b">" + password.encode())
        if target.address.user == "default":
            target.log_in(replace(target.address, password=password))

    def _advice(self) -> str:
        """How to complete an interrupted restore. --replace would overwrite the keys that a partial one has kept."""
        remedy = "run the restore again with --replace" if self._hides_keys else "run the same command again"
        if self._locks:
            remedy += ", with --users and the backup's password (if it has none, restart a node with --requirepass NEW)"
        if self._load.unfinished and not self._hides_keys:
            remedy = f"delete the incomplete key {self._load.unfinished}, then {remedy}"
        return f"{self._target.address.place} may now have only part of the data: {remedy}"

    def _check_kept(self) -> None:
        lasting, later_ms = Counter[int](), time.time_ns() // 1_000_000 + CLOCK_MARGIN_MS
        for (number, minute), count in self._deadlines.items():
            lasting[number] += count if not minute or minute * MINUTE_MS > later_ms else 0
        if missing := (lasting - Counter(self._target.repeatable(database_sizes))).total():
            text = f"{missing:,} restored keys are gone: a client deleted them, or maxmemory is too low"
            if not self._load.eviction_warning:
                raise Failed(text)
            self._warnings.append(text)
            print(f"makoctl: warning: {text}", file=sys.stderr, flush=True)

    def outcome(self, damaged: Iterable[tuple[int, bytes]]) -> dict[str, Any]:
        """The counts for `--json`, given the backup's damaged keys. Anything in `left_out` makes the status 1."""
        load, wanted = self._load, self._wanted
        planned = load.total - (0 if wanted.replaces else load.present)
        selected = (each for each in damaged if self._selection.includes(*each))
        keys = planned if wanted.is_dry_run else load.written
        return {
            "keys": keys,
            "libraries": self._libraries,
            "indexes": sum(words[:2] == (b"MAKO", b"DEFINE") for words in self._before),
            "users": sum(key.startswith(USER) and value is not None for key, value in self._settings.items()),
            "parameters": sum(not key.startswith(USER) for key in self._settings),
            "changed_parameters": self._changed_parameters(),
            "deleted": self._deleted,
            "overwritten": load.present if wanted.replaces else 0,
            "kept": load.total - keys,
            "expired": self._selection.expired,
            "extended": self._selection.extended,
            "dry_run": wanted.is_dry_run,
            "warnings": self._warnings,
            "left_out": self._lacking + self._left_out + damaged_texts(selected),
        }


def outcome_text(counts: dict[str, Any], summary: str) -> str:
    """A summary, followed by the counts that are not zero."""
    were = "would be" if counts["dry_run"] else "were"
    notes = {
        "deleted": f"keys {were} deleted first",
        "overwritten": f"of them {were} overwritten",
        "kept": f"existing keys {were} kept as they are (--replace overwrites them)",
        "expired": f"keys {were} left out because their deadline has passed (--keep-expired)",
        "extended": f"expired keys {were} given a new deadline",
        "indexes": f"search indexes and dictionaries {were} created",
    }
    text = "; ".join([summary, *(f"{counts[name]:,} {note}" for name, note in notes.items() if counts[name])])
    for name, value in counts["changed_parameters"].items():
        text += f"; {name} {'would be' if counts['dry_run'] else 'was'} set to {value!r}"
    text += left_out_text(counts["left_out"])
    return f"dry run, nothing was changed: {text}" if counts["dry_run"] else text
