"""One user: its passwords, and what the rules of `ACL SETUSER` allow it."""

import hashlib
import hmac
from contextlib import suppress
from enum import IntEnum

from mypy_extensions import mypyc_attr

from makoredis.base.errors import printable
from makoredis.commands.table import CommandRow
from makoredis.server.users.arguments import access_of, channels_of, sort_options_by_other_keys
from makoredis.server.users.selector import READ, WRITE, BadRule, Selector

DEFAULT = b"default"
_HASH_LETTERS = frozenset(b"0123456789abcdef")


class Denied(IntEnum):
    """Why a request is refused. Of several selectors' reasons the highest is told."""

    COMMAND = 1
    KEY = 2
    CHANNEL = 4


def hash_of(password: bytes) -> bytes:
    """How passwords are kept and shown: SHA-256 in hexadecimal."""
    return hashlib.sha256(password).hexdigest().encode()


def password_rules(password: bytes) -> list[bytes]:
    """What `requirepass` does to the default user; empty: no password is needed."""
    return [b"resetpass", b"#" + hash_of(password) if password else b"nopass"]


def hashed_rule(rule: bytes) -> bytes:
    """The same rule without a password in clear text."""
    if rule[:1] not in (b">", b"<"):
        return rule
    return (b"#" if rule[:1] == b">" else b"!") + hash_of(rule[1:])


@mypyc_attr(serializable=True)
class User:
    """One user. `selectors[0]` is the user's own, the others are alternatives to it."""

    def __init__(self, name: bytes, *, allows_all_channels: bool = False) -> None:
        self.name = name
        self.is_enabled = False
        self.needs_no_password = False
        self.passwords: list[bytes] = []
        """Hashes."""
        self.sanitizes = True
        self.selectors = [Selector(allows_all_channels=allows_all_channels)]
        self.is_unrestricted = False
        self.was_used = False
        """Whether a client has ever logged in as this user. Until then a change concerns no connection."""
        self._permissions: tuple[bytes, ...] = ()

    def take_over(self, other: "User") -> None:
        """Becomes equal to another user, except for the name. That one must not be used any more."""
        self.is_enabled, self.needs_no_password = other.is_enabled, other.needs_no_password
        self.passwords, self.sanitizes = other.passwords, other.sanitizes
        self.selectors, self.is_unrestricted, self._permissions = other.selectors, other.is_unrestricted, ()

    # -- rules

    def apply(self, rule: bytes, *, allows_all_channels: bool) -> None:
        """Applies one rule of ACL SETUSER.

        Args:
            allows_all_channels: what new selectors and `reset` begin with (acl-pubsub-default).

        Raises: BadRule.
        """
        word = rule.lower()
        if not rule:
            return
        if word in (b"on", b"off"):
            self.is_enabled = word == b"on"
        elif word in (b"skip-sanitize-payload", b"sanitize-payload"):
            self.sanitizes = word == b"sanitize-payload"
        elif word in (b"nopass", b"resetpass"):
            self.needs_no_password = word == b"nopass"
            self.passwords.clear()
        elif rule[:1] in b"><#!":
            self._change_password(rule)
        elif rule[:1] == b"(" and rule[-1:] == b")":
            selector = Selector(allows_all_channels=allows_all_channels)
            for each in rule[1:-1].split():
                selector.apply(each)
            self.selectors.append(selector)
        elif word == b"clearselectors":
            del self.selectors[1:]
        elif word == b"reset":
            self.take_over(User(self.name, allows_all_channels=allows_all_channels))
        else:
            self.selectors[0].apply(rule)
        self._permissions = ()
        self.is_unrestricted = any(selector.is_unrestricted() for selector in self.selectors)

    def _change_password(self, rule: bytes) -> None:
        given = rule[1:]
        if rule[:1] in b"><":
            hashed = hash_of(given)
        else:
            if len(given) != 64 or not _HASH_LETTERS.issuperset(given):
                raise BadRule(
                    "The password hash must be exactly 64 characters and contain only lowercase hexadecimal characters"
                )
            hashed = given
        if rule[:1] in b">#":
            if hashed not in self.passwords:
                self.passwords.append(hashed)
            self.needs_no_password = False
        elif hashed in self.passwords:
            self.passwords.remove(hashed)
        else:
            raise BadRule("The password you are trying to remove from the user does not exist")

    # -- questions

    def is_open(self) -> bool:
        """Whether one may log in as this user without a password."""
        return self.is_enabled and self.needs_no_password

    def accepts(self, password: bytes) -> bool:
        """Whether one may log in as this user."""
        if not self.is_enabled:
            return False
        hashed = hash_of(password)
        found = [hmac.compare_digest(hashed, known) for known in self.passwords]
        return self.needs_no_password or any(found)

    def check(self, row: CommandRow, argv: list[bytes]) -> tuple[Denied, int] | None:
        """Why this user may not run a request, and which argument is to blame; None: may."""
        worst, position = Denied.COMMAND, 0
        for selector in self.selectors:
            found = _check(selector, row, argv)
            if found is None:
                return None
            reason, at = found
            if reason > worst or (reason == worst and at > position):
                worst, position = reason, at
        return worst, position

    def sort_refusal(self, row: CommandRow, argv: list[bytes]) -> str | None:
        """Which option of SORT would read keys that this user may not."""
        for option in sort_options_by_other_keys(argv):
            if not any(each.allows_every_key(READ) and _check(each, row, argv) is None for each in self.selectors):
                return option
        return None

    def reads_every_key(self) -> bool:
        return any(each.allows_every_key(READ) for each in self.selectors)

    def reads_prefix(self, prefix: bytes) -> bool:
        """Whether this user may read all keys that begin so."""
        return any(each.allows_prefix(prefix, READ) for each in self.selectors)

    def writes_prefix(self, prefix: bytes) -> bool:
        """Returns whether this user may write all keys that begin so."""
        return any(each.allows_prefix(prefix, WRITE) for each in self.selectors)

    # -- showing

    def flags(self) -> list[bytes]:
        words = [b"on" if self.is_enabled else b"off"]
        if self.needs_no_password:
            words.append(b"nopass")
        words.append(b"sanitize-payload" if self.sanitizes else b"skip-sanitize-payload")
        return words

    def describe(self) -> bytes:
        """The line of a file of rules."""
        return b" ".join((b"user", self.name, *self.rules()))

    def rules(self) -> list[bytes]:
        """Those that make a new user equal to this one."""
        return [*self.flags(), *(b"#" + hashed for hashed in self.passwords), *self.permissions()]

    def permissions(self) -> tuple[bytes, ...]:
        """The rules on commands, keys and channels."""
        if not self._permissions:
            own, *others = (selector.describe() for selector in self.selectors)
            self._permissions = (*own.split(b" "), *(b"(" + other + b")" for other in others))
        return self._permissions


def user_from(name: bytes, rules: list[bytes]) -> User:
    """The inverse of `User.rules`."""
    user = User(name)
    for rule in rules:
        with suppress(BadRule):  # it names a command of a newer version
            user.apply(rule, allows_all_channels=False)
    return user


def _check(selector: Selector, row: CommandRow, argv: list[bytes]) -> tuple[Denied, int] | None:
    if not selector.allows_command(row, argv):
        return Denied.COMMAND, 0
    if not selector.allows_all_keys:
        for at, spec in row.key_positions(argv):
            access = access_of(spec)
            if access >= 0 and not selector.allows_key(argv[at], access):
                return Denied.KEY, at
    if not selector.allows_all_channels and row.group == "pubsub":
        positions, is_pattern = channels_of(row, argv)
        for at in positions:
            if not selector.allows_channel(argv[at], is_pattern=is_pattern):
                return Denied.CHANNEL, at
    return None


def join_selectors(words: list[bytes]) -> list[bytes]:
    """Puts `( ~a +b )` that came as several words together. Raises: BadRule with what is not closed."""
    joined: list[bytes] = []
    opened: list[bytes] = []
    for word in words:
        opened.append(word)
        if not opened[0].startswith(b"(") or word.endswith(b")"):
            joined.append(b" ".join(opened))
            opened = []
    if opened:
        raise BadRule(f"Unmatched parenthesis in acl selector starting at '{printable(opened[0])}'.")
    return joined
