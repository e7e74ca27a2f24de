"""POSIX extended regular expressions on bytes, as Redis takes them in ARGREP, matched by RE2 in linear time.

The two syntaxes differ in details, such as a backslash in brackets, so a pattern is translated token by token.

Left out: the approximate matching of Redis's library, TRE. Its `\\<` and `\\>` both stand for any word boundary.
"""

import re
from collections.abc import Callable
from functools import lru_cache

from makoredis.base.errors import ClientError

_PATTERNS_KEPT = 32
_REPEATS_MAX = 255
_TOKEN = re.compile(
    rb"""\\Q.*?(?:\\E|\Z) | \\x\{[0-9a-fA-F]+\} | \\x[0-9a-fA-F]{2} | \\.
    | \[\^?+\]?+(?:\[:[^:]*+:\]|[^]])*+\] | \{[^}]*\} | \(\?[-i]*[:)] | .""",
    re.DOTALL | re.VERBOSE,
)
_BRACKET_ITEM = re.compile(rb"(\[:[^:]*+(?::\])?)|(.)(?:-(.))?", re.DOTALL)
_BOUNDS = re.compile(rb"\{([0-9]*)(,?)([0-9]*)\}")
_SAME_ESCAPES = b"QbBdDwWStnrfa"
_OTHER_TOKENS = {b"\\<": b"\\b", b"\\>": b"\\b", b"\\e": b"\\x1b", b"\\s": b"[[:space:]]"}
_UNFINISHED = {b"\\": "Trailing backslash", b"[": "Missing ']'", b"{": "Missing '}'"}
_CLASSES = frozenset(b"alnum alpha blank cntrl digit graph lower print punct space upper xdigit".split())


def _invalid(reason: str) -> ClientError:
    return ClientError(f"ERR invalid regular expression: {reason}")


@lru_cache(_PATTERNS_KEPT)
def searcher(pattern: bytes, *, ignores_case: bool) -> Callable[[bytes], object]:
    """Returns a function that finds the pattern in a text. Raises: ClientError."""
    import re2  # few need it

    if not pattern:
        raise ClientError("ERR regular expression is empty")
    options = re2.Options()
    options.encoding, options.case_sensitive = re2.Options.Encoding.LATIN1, not ignores_case
    options.dot_nl, options.never_capture, options.log_errors = True, True, False
    try:
        search: Callable[[bytes], object] = re2.compile(_translated(pattern), options).search
    except re2.error as error:
        is_repeated = b"repetition operator" in error.args[0]
        raise _invalid("Invalid use of repetition operators" if is_repeated else "Invalid regexp") from None
    return search


def _translated(pattern: bytes) -> bytes:
    parts: list[bytes] = []
    depth = groups = 0
    for token in (found[0] for found in _TOKEN.finditer(pattern)):  # it stops at the first unclosed bracket
        if token in _UNFINISHED:
            raise _invalid(_UNFINISHED[token])
        if token[:1] == b"\\" and token[1:].isdigit():
            is_valid = int(token[1:]) <= groups
            unsupported = ClientError("ERR regular expression backreferences are not supported")
            raise unsupported if is_valid else _invalid("Invalid back reference")
        if token == b")" and not depth:
            token = b"\\)"
        depth += (token[:1] == b"(") - (token[:1] in b"()" and token[-1:] == b")")
        groups += token == b"("
        parts.append(_token(token, is_first=not parts or parts[-1] in (b"(", b"|")))
    if depth:
        raise _invalid("Missing ')'")
    return b"".join(parts)


def _token(token: bytes, *, is_first: bool) -> bytes:
    if token in _OTHER_TOKENS:
        return _OTHER_TOKENS[token]
    if token[:1] == b"[":
        return _brackets(token[1:-1])
    if token[:1] == b"\\":
        return token if len(token) > 2 or token[1:] in _SAME_ESCAPES else _literal(token[1:])
    if is_first and token in (b"*", b"+", b"?"):
        return _literal(token)
    return _bounds(token) if token[:1] == b"{" else token


def _literal(byte: bytes) -> bytes:
    return b"\\x%02x" % byte[0]


def _brackets(content: bytes) -> bytes:
    parts = [b"[^" if content[:1] == b"^" else b"["]
    for name, first, last in _BRACKET_ITEM.findall(content.removeprefix(b"^")):
        if name and not (name.endswith(b":]") and name[2:-2] in _CLASSES):
            raise _invalid("Unknown character class name")
        if last and last < first:
            raise _invalid("Invalid character range")
        parts.append(name or _literal(first) + b"-" + _literal(last or first))
    return b"".join([*parts, b"]"])


def _bounds(token: bytes) -> bytes:
    found = _BOUNDS.fullmatch(token)
    if found is None or token == b"{}" or (found[3] and int(found[1] or 0) > int(found[3])):
        raise _invalid("Invalid contents of {}")
    if max(int(found[1] or 0), int(found[3] or 0)) > _REPEATS_MAX:
        raise _invalid(f"Maximum repetition in {{}} larger than {_REPEATS_MAX}")
    return b"{%d%b%b}" % (int(found[1] or 0), found[2], found[3] and b"%d" % int(found[3]))
