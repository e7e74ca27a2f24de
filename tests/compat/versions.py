"""What an older redis-server answers otherwise than makoredis, which answers as 7.2 does.

The tests compare with the `redis-server` on the PATH. Everything that depends on its version is here.
"""

import re
import shutil
import subprocess

from resp.numbers import parse_integer

MAKOREDIS = (7, 2)


def _program_on_the_path() -> str:
    """What it says of itself: version, and the allocator that it was built with."""
    program = shutil.which("redis-server")
    if program is None:
        return "v=7.2.0 malloc=jemalloc"
    return subprocess.run([program, "--version"], capture_output=True, text=True, check=True).stdout


_PROGRAM = _program_on_the_path()
ON_THE_PATH = tuple(map(int, re.findall(r"v=(\d+)\.(\d+)", _PROGRAM)[0]))
IS_OLDER = ON_THE_PATH < MAKOREDIS

_TEXTS = (
    (re.compile(rb"NOPERM [^\r\n]*"), b"NOPERM"),
    (re.compile(rb"\$\d+\r\n(?:This user|User \S+) has no permissions"), b"$..\r\n... has no permissions"),
    (re.compile(rb"-ERR (?:ACL failure in|The user executing the) script[^\r\n]*"), b"-ERR ACL failure"),
    (re.compile(rb"set_repl\(\) requires (?:one argument|two arguments)"), b"set_repl() requires another number"),
    (re.compile(rb"Prints? this help"), b"Print this help"),
)
"""Refusals name the user."""
_ONLY_SINCE_7_2 = ("ACL GETUSER ", "ACL LIST")
"""Rules as they were given, instead of the fewest that do the same."""

FORBIDDEN_IN_SCRIPTS = {b"blpop", b"brpop", b"blmove", b"brpoplpush", b"bzpopmin", b"bzpopmax"} if IS_OLDER else set()
"""Since 7.2 they run there, and wait for nothing."""


def agree_on(request: str) -> bool:
    """Whether a request can be compared with the server on the PATH."""
    return not (IS_OLDER and request.strip().startswith(_ONLY_SINCE_7_2))


_LAG = re.compile(rb"(\r\n(?:entries-read|lag)\r\n)(?::-?\d+|\$-1|_)\r\n")
"""Ours are those of Redis 8, with which `test_streams_of_redis_8.py` compares them."""
_NEWER_CHOICES = re.compile(rb"(?<=Ag\$lshzxeKEtmdn)\w+|(?:volatile|allkeys)-lrm, ")
"""Errors of CONFIG SET list the classes of notifications and the eviction policies of Redis 8.8."""


def common(heard: bytes) -> bytes:
    """Replies without that in which an older server differs."""
    if ON_THE_PATH < (8, 0):
        heard = _LAG.sub(rb"\1", heard)
    if ON_THE_PATH < (8, 8):
        heard = _NEWER_CHOICES.sub(b"", heard)
        heard = heard.replace(b"an ID, '+', or '$'", b"an ID or '$'")
    if IS_OLDER:
        for pattern, text in _TEXTS:
            heard = pattern.sub(text, heard)
    return heard


def _has_bad_range(words: list[bytes]) -> bool:
    units = [word.upper() for word in words[2:]]
    return units not in ([], [b"BIT"], [b"BYTE"]) or any(parse_integer(word) is None for word in words[:2])


def is_open(argv: list[bytes]) -> bool:
    """Whether a reply depends on how the server on the PATH was built, or what it can load."""
    name = argv[0].upper()
    if name == b"BITCOUNT" and len(argv) == 3:  # Valkey decides a range without an end
        return True
    if name in (b"BITCOUNT", b"BITPOS") and ON_THE_PATH < (7, 4) and _has_bad_range(argv[2 + (name == b"BITPOS") :]):
        return True  # it looks at the key first; `test_forms_of_redis_8.py` compares these errors
    if name == b"MEMORY":
        return "jemalloc" not in _PROGRAM
    # Ours are those of 7.0, so that it can load them, too.
    return not IS_OLDER and (name == b"DUMP" or [word.upper() for word in argv] == [b"FUNCTION", b"DUMP"])


_UNSAFE = re.compile(r"""getmetatable\(""\)\.__index|2147483647\)|[gs]etfenv|newproxy|pairs\(_G\)""")
_EXPONENT = re.compile(r'"echo", 1e17')


def can_run(script: str) -> bool:
    """Whether the server on the PATH can be asked to run a script, and answers like makoredis.

    Debian's 7.0.15 has the security fixes of 2025; without them some scripts end the server or change later ones. 7.2
    gives whole numbers from 1e16 on an exponent, before and after it they have none.
    """
    if IS_OLDER:
        return not any(f'"{name.decode()}"' in script for name in FORBIDDEN_IN_SCRIPTS)
    return not (_UNSAFE.search(script) or _EXPONENT.search(script))
