"""The parameters of CONFIG GET and CONFIG SET: all that Redis 8.8 shows, and makoredis's own.

`parameters.json` says of each its kind, default and limits. A parameter that means something here has a hook in
`makoredis.server.config.config`; any other is checked, stored and echoed, because clients and tools set it and look at
it, and the log names it as having no effect.
"""

import json
import re
from collections.abc import Callable, Mapping
from functools import cache, partial
from importlib.resources import files

import msgspec

from makoredis.base.errors import ClientError
from makoredis.base.record import record
from makoredis.commands.arguments import unsigned
from makoredis.commands.glob import matching
from makoredis.commands.time_series.options import parse_compactions
from resp.numbers import format_double, parse_double, parse_integer

MEMORY_UNITS = {"": 1, "b": 1, "k": 1000, "kb": 1024, "m": 1000**2, "mb": 1024**2, "g": 1000**3, "gb": 1024**3}
_MEMORY = re.compile(r"(\d+)([a-z]*)\Z")


class BadValue(Exception):
    """A value that a parameter cannot take; the message is Redis's."""


class Parameter(msgspec.Struct, frozen=True):
    """One parameter. `kind`: one of `_NORMALISE`."""

    name: str
    kind: str
    default: str
    low: int = 0
    high: int = 2**63 - 1
    choices: tuple[str, ...] = ()
    access: str = "mutable"
    """mutable, immutable (only at start), fixed (only at start too, but not in Redis: programs may set back what they
    got) or protected (only with enable-protected-configs)."""
    is_hidden: bool = msgspec.field(default=False, name="hidden")
    """Not shown for a pattern, only when its name is said: what programs that set back all they got don't expect."""
    is_unused: bool = msgspec.field(default=False, name="unused")
    """Setting it has no effect."""

    def normalise(self, value: str) -> str:
        """The value as CONFIG GET shows it.

        Raises: BadValue.
        """
        return _NORMALISE[self.kind](self, value)


def _yes_no(parameter: Parameter, value: str) -> str:
    if value.lower() not in ("yes", "no"):
        raise BadValue("argument must be 'yes' or 'no'")
    return value.lower()


def _integer(parameter: Parameter, value: str) -> str:
    number = parse_integer(value.encode(errors="replace"))
    if number is None:
        raise BadValue("argument couldn't be parsed into an integer")
    return _in_range(parameter, number)


def _in_range(parameter: Parameter, number: int) -> str:
    if not parameter.low <= number <= parameter.high:
        raise BadValue(f"argument must be between {parameter.low} and {parameter.high} inclusive")
    return str(number)


def _module_integer(parameter: Parameter, value: str) -> str:
    """As the modules in Redis 8 refuse a number."""
    number = parse_integer(value.encode(errors="replace"))
    if number is None:
        raise BadValue(f"Invalid value for `{parameter.name}`")
    if not parameter.low <= number <= parameter.high:
        limits = f"[{parameter.low}, {parameter.high}]"
        raise BadValue(f"Value for `{parameter.name}` must be in the range {limits}")
    return value


def _module_fraction(parameter: Parameter, value: str) -> str:
    number = parse_double(value.encode(errors="replace"))
    if number is None:
        raise BadValue(f"Invalid value for `{parameter.name}`")
    if not 0 < number < 1:
        raise BadValue(f"Value for `{parameter.name}` must be in the range (0.000000, 1.000000)")
    return value


def _memory(parameter: Parameter, value: str) -> str:
    size = memory_bytes(value)
    if size is None:
        raise BadValue("argument must be a memory value")
    return _in_range(parameter, size)


def _memory_or_percent(parameter: Parameter, value: str) -> str:
    if value.endswith("%") and unsigned(value[:-1]) >= 0:
        if int(value[:-1]) > 100:
            raise BadValue("percentage argument must be less or equal to 100")
        return value
    size = memory_bytes(value)
    if size is None:
        raise BadValue("argument must be a memory or percent value")
    return str(size)


def _permissions(parameter: Parameter, value: str) -> str:
    """Octal."""
    if not re.fullmatch(r"0?[0-7]{1,3}", value):
        raise BadValue("argument must be between 0 and 777 inclusive")
    return f"{int(value, 8):o}"


def _choice(parameter: Parameter, value: str) -> str:
    for choice in parameter.choices:
        if choice.lower() == value.lower():
            return choice
    raise BadValue("argument(s) must be one of the following: " + ", ".join(parameter.choices))


def _choices(parameter: Parameter, value: str) -> str:
    """Several of the choices; the first one stands for none of the others."""
    words = value.lower().split(" ")
    for word in words:
        _choice(parameter, word)
    return " ".join(choice for choice in parameter.choices[1:] if choice in words) or parameter.choices[0]


def _shutdown_flags(parameter: Parameter, value: str) -> str:
    flags = _choices(parameter, value)
    if {"save", "nosave"}.issubset(flags.split()):
        raise BadValue("shutdown options SAVE and NOSAVE can't be used simultaneously")
    return flags


def _amount(parameter: Parameter, value: str) -> str:
    """Not negative, perhaps with a fraction."""
    number = parse_double(value.encode(errors="replace"))
    if number is None or number < 0:
        raise BadValue("argument must be a number that is not negative")
    return format_double(number).decode()


def _compactions(parameter: Parameter, value: str) -> str:
    if parse_compactions(value) is None:
        raise BadValue("Unable to parse argument")
    return value


def _file_name(parameter: Parameter, value: str) -> str:
    if "/" in value or "\0" in value or value in ("", ".", ".."):
        raise BadValue(f"{parameter.name} can't be a path, just a filename")
    return value


def _save_points(parameter: Parameter, value: str) -> str:
    words = value.split()
    if len(words) % 2 or any(unsigned(word) < 0 for word in words) or any(int(word) < 1 for word in words[::2]):
        raise BadValue("Invalid save parameters")
    return " ".join(words)


def _percentiles(parameter: Parameter, value: str) -> str:
    words = []
    for word in value.split():
        try:
            percent = float(word)
        except ValueError:
            raise BadValue("Invalid latency-tracking-info-percentiles parameters") from None
        if not 0 <= percent <= 100:
            raise BadValue("latency-tracking-info-percentiles parameters should sit between [0.0,100.0]")
        words.append(f"{percent:.15g}")
    return " ".join(words)


def _text(parameter: Parameter, value: str) -> str:
    if parameter.name.endswith(("-announce-ip", "-announce-hostname")) and not value.isprintable():
        raise BadValue("argument must be an address or a host name")
    return value


_NORMALISE: dict[str, Callable[[Parameter, str], str]] = {
    "yes_no": _yes_no,
    "integer": _integer,
    "module_integer": _module_integer,
    "module_fraction": _module_fraction,
    "memory": _memory,
    "memory_or_percent": _memory_or_percent,
    "permissions": _permissions,
    "choice": _choice,
    "choices": _choices,
    "shutdown_flags": _shutdown_flags,
    "amount": _amount,
    "compactions": _compactions,
    "file_name": _file_name,
    "save_points": _save_points,
    "percentiles": _percentiles,
    "text": _text,
}


def memory_bytes(value: str) -> int | None:
    """`100mb` → bytes; None if it is no such thing."""
    match = _MEMORY.match(value.lower())
    if match is None or unsigned(match[1]) < 0 or match[2] not in MEMORY_UNITS:
        return None
    return int(match[1]) * MEMORY_UNITS[match[2]]


_ROWS = json.loads(files("makoredis.server.config").joinpath("parameters.json").read_text(encoding="utf-8"))
PARAMETERS = {row["name"]: msgspec.convert(row, Parameter) for row in _ROWS if "alias_of" not in row}
ALIASES: dict[str, str] = {row["name"]: row["alias_of"] for row in _ROWS if "alias_of" in row}

Hook = Callable[[str], str | None]
"""Puts a new value into effect. May return the value to be shown instead. Raises: BadValue."""


@record
class Hooks:
    """What CONFIG SET does to a running server, by parameter."""

    single: Mapping[str, Hook]
    joint: Mapping[str, Callable[[], None]]
    """For parameters that only make sense together: called once when all of them have their new values. Raises
    (the function): BadValue."""


class ParameterTable:
    """The present values of all parameters."""

    def __init__(self) -> None:
        self.values: dict[str, str] = {name: parameter.default for name, parameter in PARAMETERS.items()}
        self.defaults = dict(self.values)
        """A start takes these values for the parameters that its file does not name."""

    def __getitem__(self, name: str) -> str:
        return self.values[name]

    def integer(self, name: str) -> int:
        """The value of an integer or memory parameter."""
        return int(self.values[name])

    def set_at_start(self, name: str, value: str) -> None:
        """Sets any parameter, immutable ones too, without its hook.

        Raises: BadValue, KeyError for an unknown name.
        """
        name = ALIASES.get(name, name)
        self.values[name] = PARAMETERS[name].normalise(value)

    def set_many(self, pairs: list[tuple[str, str]], hooks: Hooks) -> None:
        """CONFIG SET: all or nothing.

        Raises: ClientError with Redis's texts.
        """
        changes: dict[str, tuple[str, str]] = {}
        for given, value in pairs:
            word = given.lower()
            name = ALIASES.get(word, word)
            parameter = PARAMETERS.get(name)
            if parameter is None:
                raise ClientError(f"ERR Unknown option or number of arguments for CONFIG SET - '{given}'")
            given = word
            if parameter.access == "immutable":
                raise _failed(given, "can't set immutable config")
            if parameter.access == "protected" and not self._allows_protected(is_local=True):
                raise _failed(given, "can't set protected config")
            if name in changes:
                raise _failed(given, "duplicate parameter")
            try:
                changes[name] = (given, parameter.normalise(value))
            except BadValue as error:
                raise _failed(given, str(error)) from None
            if parameter.access == "fixed" and changes[name][1] != self.values[name]:
                raise _failed(given, "it can only change at start")
        self._apply(changes, hooks)

    def _allows_protected(self, *, is_local: bool) -> bool:
        allowed = self.values["enable-protected-configs"].lower()
        return allowed == "yes" or (allowed == "local" and is_local)

    def check_remote(self, names: list[str]) -> None:
        """Raises: ClientError if a client on another machine may not set one of these parameters."""
        for name in map(str.lower, names):
            is_protected = name in PARAMETERS and PARAMETERS[name].access == "protected"
            if is_protected and not self._allows_protected(is_local=False):
                raise _failed(name, "can't set protected config")

    def _apply(self, changes: dict[str, tuple[str, str]], hooks: Hooks) -> None:
        before = {name: self.values[name] for name in changes}
        joint = {hooks.joint[name]: given for name, (given, _) in changes.items() if name in hooks.joint}
        steps: list[tuple[str, Callable[[], None]]]
        steps = [(given, partial(self._put, name, value, hooks)) for name, (given, value) in changes.items()]
        for given, step in [*steps, *((given, hook) for hook, given in joint.items())]:
            try:
                step()
            except BadValue as error:
                for name, value in reversed(before.items()):
                    if self.values[name] != value:
                        self._put(name, value, hooks)
                raise _failed(given, str(error)) from None

    def _put(self, name: str, value: str, hooks: Hooks) -> None:
        hook = hooks.single.get(name)
        shown = hook(value) if hook is not None else None
        self.values[name] = value if shown is None else shown

    def matching(self, patterns: tuple[bytes, ...]) -> list[tuple[str, str]]:
        """CONFIG GET: names (aliases too, when asked for) and values."""
        wanted = {pattern.lower() for pattern in patterns}
        names, shown = _names()
        found = wanted.intersection(names).union(*[matching(pattern, shown) for pattern in wanted])
        return [(name, self.values[target]) for said, (name, target) in names.items() if said in found]


@cache
def _names() -> tuple[dict[bytes, tuple[str, str]], list[bytes]]:
    """Returns each name and alias as a client says it, with its parameter; and those that a pattern may find."""
    names = {name.encode(): (name, ALIASES.get(name, name)) for name in (*PARAMETERS, *ALIASES)}
    return names, [said for said, (_, target) in names.items() if not PARAMETERS[target].is_hidden]


def _failed(name: str, reason: str) -> ClientError:
    return ClientError(f"ERR CONFIG SET failed (possibly related to argument '{name}') - {reason}")
