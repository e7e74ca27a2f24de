"""One set of permissions: commands, keys, channels. A user has one, and may have more as alternatives.

Commands are bits of an integer, one for each row of the table and one more for commands that do not exist yet, which
only `+@all` sets. They are shown by the rules that were given since the last `+@all` or `-@all`, of the same command or
category only the last one.
"""

from typing import Final

from mypy_extensions import mypyc_attr

from makoredis.base.errors import printable
from makoredis.commands.glob import Matcher, matcher
from makoredis.commands.table import TABLE, CommandRow
from makoredis.server.users.categories import ALL_CATEGORIES, categories_of

READ: Final = 1
WRITE: Final = 2
_PREFIXES = {READ: b"%R~", WRITE: b"%W~", READ | WRITE: b"~"}
_ACCESS = {b"": READ | WRITE, b"%R": READ, b"%W": WRITE, b"%RW": READ | WRITE, b"%WR": READ | WRITE}
"""By what stands before the `~` of a key pattern."""

UNKNOWN_NAME = "Unknown command or category name in ACL"
SYNTAX = "Syntax error"
AFTER_ALL_KEYS = (
    "Adding a pattern after the * pattern (or the 'allkeys' flag) is not valid and does not have any effect. Try "
    "'resetkeys' to start with an empty list of patterns"
)
AFTER_ALL_CHANNELS = (
    "Adding a pattern after the * pattern (or the 'allchannels' flag) is not valid and does not have any effect. Try "
    "'resetchannels' to start with an empty list of channels"
)
ALL_DATABASES = "a user has access to all databases. Restrict it by key patterns instead"
SUBCOMMAND_ARGUMENT = "Allowing first-arg of a subcommand is not supported"


class BadRule(Exception):
    """A rule that cannot be applied; the message is Redis's."""


BIT: Final[dict[str, int]] = {name: 1 << number for number, name in enumerate(sorted(TABLE))}
ALL = (1 << (len(BIT) + 1)) - 1
FUTURE = 1 << len(BIT)
CONTAINERS = frozenset(name.split("|")[0] for name in BIT if "|" in name)
FAMILY = dict(BIT)
"""A command's bit with those of its subcommands: they are allowed and denied together."""
for _name, _bit in BIT.items():
    FAMILY[_name.partition("|")[0]] |= _bit
CHANGED_BY: dict[str, int] = dict.fromkeys(ALL_CATEGORIES, 0)
"""What `+@category` sets: its commands and their subcommands."""
for _name, _row in TABLE.items():
    for _category in categories_of(_row):
        CHANGED_BY[_category] |= FAMILY[_name]


def has_spaces(text: bytes) -> bool:
    """Whether a name or pattern could not be written to a file of rules."""
    return any(byte in b" \t\n\r\v\f\0" for byte in text)


@mypyc_attr(serializable=True)
class KeyPattern:
    """A pattern of keys, and what is granted on them: READ or WRITE or both."""

    def __init__(self, pattern: bytes, access: int) -> None:
        self.pattern = pattern
        self.access = access
        self._prefix = pattern[:-1]
        self._is_prefix = pattern.endswith(b"*") and not any(byte in b"*?[\\" for byte in self._prefix)
        self._matcher = matcher(pattern)

    def allows(self, key: bytes, access: int) -> bool:
        if self.access & access != access:
            return False
        return key.startswith(self._prefix) if self._is_prefix else bool(self._matcher(key))


@mypyc_attr(serializable=True)
class Selector:
    """Permissions on commands, keys and channels."""

    def __init__(self, *, allows_all_channels: bool = False) -> None:
        self.commands = 0
        self.first_arguments: dict[str, set[str]] = {}
        """By command that is not allowed as a whole, the first arguments with which it is, in lower case."""
        self.rules: list[str] = []
        """These rules on commands and categories were applied after the last `+@all` or `-@all`."""
        self.allows_all_keys = False
        self.keys: dict[bytes, KeyPattern] = {}
        self.allows_all_channels = allows_all_channels
        self.channels: dict[bytes, Matcher] = {}

    def is_unrestricted(self) -> bool:
        """Whether it allows everything there is and will be."""
        return self.commands == ALL and self.allows_all_keys and self.allows_all_channels

    # -- rules

    def apply(self, rule: bytes) -> None:
        """Applies one rule. Raises: BadRule."""
        word = rule.lower()
        if word in (b"allkeys", b"~*", b"resetkeys"):
            self.allows_all_keys = word != b"resetkeys"
            self.keys.clear()
        elif word in (b"allchannels", b"&*", b"resetchannels"):
            self.allows_all_channels = word != b"resetchannels"
            self.channels.clear()
        elif word in (b"allcommands", b"+@all", b"nocommands", b"-@all"):
            self.commands = ALL if word in (b"allcommands", b"+@all") else 0
            self.first_arguments.clear()
            self.rules.clear()
        elif rule[:1] in (b"~", b"%"):
            self._add_key_pattern(rule)
        elif rule[:1] == b"&":
            self._add_channel(rule[1:])
        elif rule[:1] in (b"+", b"-"):
            self._change_commands(rule[1:].decode("latin-1"), allows=rule[:1] == b"+")
            self._keep_rule(word.decode("latin-1"))
        elif word == b"resetdbs" or word.startswith(b"db="):
            raise BadRule(f"The rule '{printable(rule)}' is not supported: {ALL_DATABASES}")
        elif word != b"alldbs":  # Valkey 9.1 writes it for every user
            raise BadRule(SYNTAX)

    def _add_key_pattern(self, rule: bytes) -> None:
        if self.allows_all_keys:
            raise BadRule(AFTER_ALL_KEYS)
        letters, _, pattern = rule.partition(b"~")
        access = _ACCESS.get(letters.upper())
        if access is None or has_spaces(pattern):
            raise BadRule(SYNTAX)
        before = self.keys.get(pattern)
        self.keys[pattern] = KeyPattern(pattern, access | (before.access if before else 0))

    def _add_channel(self, pattern: bytes) -> None:
        if self.allows_all_channels:
            raise BadRule(AFTER_ALL_CHANNELS)
        if has_spaces(pattern):
            raise BadRule(SYNTAX)
        self.channels.setdefault(pattern, matcher(pattern))

    def _change_commands(self, text: str, *, allows: bool) -> None:
        if text.startswith("@"):
            category = text[1:].lower()
            if category not in CHANGED_BY:
                raise BadRule(UNKNOWN_NAME)
            self._change(CHANGED_BY[category], allows=allows)
            return
        name = text.upper()
        if "|" in text and allows:
            parent, _, argument = text.rpartition("|")
            parent = parent.upper()
            if parent not in BIT:
                raise BadRule(UNKNOWN_NAME)
            if "|" in parent:
                raise BadRule(SUBCOMMAND_ARGUMENT)
            if not argument or has_spaces(argument.encode("latin-1")):  # stored, it would be several rules
                raise BadRule(SYNTAX)
            if parent not in CONTAINERS:
                self.first_arguments.setdefault(parent, set()).add(argument.lower())
                return
        if name not in BIT:
            raise BadRule(UNKNOWN_NAME)
        self._change(FAMILY[name], allows=allows)

    def _keep_rule(self, rule: str) -> None:
        """In place of what was said before of the same category, command, or one of its subcommands."""
        name = rule[1:]
        self.rules = [each for each in self.rules if each[1:] != name and not each[1:].startswith(name + "|")]
        self.rules.append(rule)

    def _change(self, mask: int, *, allows: bool) -> None:
        self.commands = self.commands | mask if allows else self.commands & ~mask
        self.first_arguments = {name: words for name, words in self.first_arguments.items() if not mask & BIT[name]}

    # -- questions

    def allows_command(self, row: CommandRow, argv: list[bytes]) -> bool:
        """Whether the command may be run, whatever its keys and channels. MAKO.LOAD also needs RESTORE."""
        if row.name == "MAKO.LOAD" and not self.commands & BIT["RESTORE"]:
            return False
        if self.commands & BIT[row.name] or "no_auth" in row.flags:
            return True
        words = self.first_arguments.get(row.name)
        return words is not None and len(argv) > 1 and argv[1].decode("latin-1").lower() in words

    def allows_key(self, key: bytes, access: int) -> bool:
        """Whether a key may be read or written; with no access (EXISTS) any permission on it will do."""
        if self.allows_all_keys:
            return True
        return any(each.allows(key, access) for each in self.keys.values())

    def allows_every_key(self, access: int) -> bool:
        """Whether all keys may be read or written."""
        granted = self.keys.get(b"*")
        return self.allows_all_keys or (granted is not None and granted.access & access == access)

    def allows_prefix(self, prefix: bytes, access: int) -> bool:
        """Whether all keys that begin so may be read or written."""
        if self.allows_all_keys:
            return True
        return any(
            each.pattern.endswith(b"*") and each.allows(prefix, access) and each.allows(prefix + b"\0", access)
            for each in self.keys.values()
        )

    def allows_channel(self, channel: bytes, *, is_pattern: bool) -> bool:
        """Whether a channel may be used. A pattern to subscribe to has to be listed literally."""
        if self.allows_all_channels:
            return True
        if is_pattern:
            return channel in self.channels
        return any(matches(channel) for matches in self.channels.values())

    # -- showing

    def describe(self) -> bytes:
        """All rules on one line."""
        reset = b"" if self.allows_all_channels else b"resetchannels"
        parts = (self.describe_keys(), reset, self.describe_channels(), self.describe_commands())
        return b" ".join(filter(None, parts))

    def describe_keys(self) -> bytes:
        if self.allows_all_keys:
            return b"~*"
        return b" ".join(_PREFIXES[each.access] + each.pattern for each in self.keys.values())

    def describe_channels(self) -> bytes:
        return b"&*" if self.allows_all_channels else b" ".join(b"&" + channel for channel in self.channels)

    def describe_commands(self) -> bytes:
        """Rules that lead to the same bits, beginning with all or none."""
        return " ".join(("+@all" if self.commands & FUTURE else "-@all", *self.rules)).encode("latin-1")
