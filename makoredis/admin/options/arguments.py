"""The durations, sizes, times and places on the tools' command lines, as `type=` functions for argparse.

Text that could mean two things is refused, and the error shows the forms that are understood.
"""

import argparse
import os
import re
import time
from contextlib import suppress
from ipaddress import ip_address

from makoredis.base import scalars
from makoredis.base.addresses import PORT_MAX, read_address
from makoredis.copying.archive.moments import LATEST, duration_us, parse_moment

ARCHIVE_FORMS = "a directory, or s3://BUCKET/PREFIX"
TIMEOUT_SECONDS_MAX = 1e9
"""A longer timeout overflows a socket's, and is no different from this one."""

_URL = re.compile(r"[a-z][a-z0-9+]*:[/\\]|(s3[an]?|gs|az|arn|file|https?|sftp)(:(?![0-9])|;?//)", re.IGNORECASE)
_REMOTE = re.compile(r"[^/:]+:(?![0-9])|[^/]+\.(amazonaws|googleapis|cloudflarestorage)\.com(/|$)")
"""A place as scp and rclone write it, or an endpoint without its scheme. A colon in a time of day is neither."""
_VARIABLE = re.compile(r"\$[({]|(^|/)\$[A-Za-z_]")
_QUOTES = "'\"\u2018\u2019\u201c\u201d"
_BUCKET = re.compile(r"[A-Za-z0-9._-]{1,255}")


def duration(text: str) -> int:
    """Microseconds, at least a second."""
    try:
        microseconds = duration_us(text)
    except ValueError as error:
        raise argparse.ArgumentTypeError(str(error)) from None
    if microseconds < 1_000_000:
        raise argparse.ArgumentTypeError(f"'{text}' is less than a second")
    return microseconds


def timeout(text: str) -> float:
    """Seconds, of a number or of a duration."""
    try:
        seconds = float(text)
    except ValueError:
        seconds = -1.0
        with suppress(ValueError):
            seconds = duration_us(text) / 1e6
    if not 0 <= seconds < float("inf"):
        raise argparse.ArgumentTypeError(f"'{text}' is not a number of seconds, or a duration such as 90s or 30min")
    return min(seconds, TIMEOUT_SECONDS_MAX)


def size(text: str) -> int:
    """Bytes, with the units of redis.conf."""
    forms = "write a size such as 500mb or 2gb"
    try:
        count = scalars.number(text, scalars.BYTES)
    except ValueError as error:
        raise argparse.ArgumentTypeError(f"'{text}' {error}; {forms}") from None
    if not 0 < count < 1 << 60:
        raise argparse.ArgumentTypeError(f"'{text}' is not a positive size; {forms}")
    return count


def moment(text: str) -> int | str:
    """Unix microseconds, or `LATEST`."""
    try:
        ts = parse_moment(text, time.time_ns() // 1000)
    except ValueError as error:
        raise argparse.ArgumentTypeError(str(error)) from None
    return LATEST if ts is None else ts


def archive_place(text: str) -> str:
    """A directory, or an S3 URL with its scheme in lower case."""
    if text[:5].lower() != "s3://":
        return _local(text, f"an archive is {ARCHIVE_FORMS}")
    bucket, _, prefix = text[5:].partition("/")
    problem = ""
    if "@" in bucket:  # the error must not repeat a secret
        raise argparse.ArgumentTypeError(
            "s3://BUCKET/PREFIX takes no credentials; set AWS_ACCESS_KEY_ID and its secret"
        )
    if ":" in bucket or _REMOTE.match(bucket):
        problem = "names a server, which belongs in AWS_ENDPOINT_URL"
    elif _VARIABLE.search(text):
        problem = "has a variable that was not expanded"
    elif not _BUCKET.fullmatch(bucket):
        problem = "names no bucket"
    elif re.search(r"[?*\\]|\s$", prefix) or not {".", ".."}.isdisjoint(prefix.split("/")):
        problem = "has a query, a wildcard, a backslash, a dot segment or a trailing space"
    if problem:
        raise argparse.ArgumentTypeError(f"'{text}' {problem}; write s3://BUCKET/PREFIX")
    return f"s3://{text[5:]}"


def file(text: str) -> str:
    """A file on this machine."""
    if text.endswith("/") and not os.path.isdir(text):
        raise argparse.ArgumentTypeError(f"'{text}' ends like a directory; name a file")
    return _local(text, "name a local file")


def directory(text: str) -> str:
    """A directory on this machine."""
    return _local(text, "name a local directory")


def _local(text: str, forms: str) -> str:
    """A path with `~` expanded. A name that exists is taken as it is, unless it looks like a URL."""
    if not text.strip():
        raise argparse.ArgumentTypeError(f"the name is empty; {forms}")
    if _URL.match(text.lstrip()):
        problem = "looks like a URL"
    elif os.path.lexists(text):
        return text
    elif text == "-":
        problem = "looks like standard input or output, which cannot be used"
    elif text != text.strip() or text[0] in _QUOTES:
        problem = "has spaces or quotes around it"
    elif _REMOTE.match(text):
        problem = "looks like a place on another machine"
    elif _VARIABLE.search(text) and not os.path.isdir(re.sub(r"(\$[^/]*)[^$]*$", r"\1", text)):
        raise argparse.ArgumentTypeError(f"'{text}' has a variable that was not expanded; {forms}")
    elif (expanded := os.path.expanduser(text)).startswith("~"):
        problem = "names the home directory of an unknown user"
    else:
        return expanded
    raise argparse.ArgumentTypeError(f"'{text}' {problem}; {forms} (for a local path of that name, put ./ in front)")


def host(text: str) -> str:
    """A name or an address, without a scheme or a port."""
    name = text[1:-1] if text.startswith("[") and text.endswith("]") else text
    with suppress(ValueError):
        ip_address(name)
        return name
    if re.search(r"[:/@\s]", name):
        raise argparse.ArgumentTypeError("expected a host alone, such as db1 or 10.0.0.1, without scheme, user or port")
    return name


def hosts(text: str) -> str:
    """One host, or several with commas between them."""
    names = [host(word.strip() if "," in text else word) for word in text.split(",")]
    if len(names) > 1 and not all(names):
        raise argparse.ArgumentTypeError(f"'{text}' has an empty name; write hosts such as db1,db2,db3")
    return ",".join(names)


def port(text: str) -> int:
    """A TCP port. The resolver would take a larger number modulo 65,536."""
    with suppress(ValueError):
        if 1 <= int(text) <= PORT_MAX:
            return int(text)
    raise argparse.ArgumentTypeError(f"'{text}' is not a port (1 to {PORT_MAX})")


def server(text: str) -> tuple[str, int]:
    """`HOST:PORT`, or the path of a Unix socket with port 0. A path begins with `/`, `.` or `~`."""
    return (file(text), 0) if text.startswith(("/", ".", "~")) else host_and_port(text)


def host_and_port(text: str) -> tuple[str, int]:
    """`HOST:PORT` or `[IPV6]:PORT`."""
    try:
        name, number = read_address(text)
        return host(name), number
    except ValueError, argparse.ArgumentTypeError:
        shown = text.rpartition("@")[2]  # a URL may have a password
        forms = "such as db1:6379 or [fd00::1]:6379, without scheme or user"
        raise argparse.ArgumentTypeError(f"'{shown}' is not host:port, {forms}") from None
