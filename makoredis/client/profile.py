"""A profile says where a cluster is, and how the tools log in there.

It is a file of `NAME=value` lines, which systemd's `EnvironmentFile` can read too, or the same variables in the
environment. Its login belongs to its addresses: a tool that is sent elsewhere does not use it.
"""

import re
from collections.abc import Mapping
from pathlib import Path

from makoredis.base import scalars
from makoredis.base.addresses import Address, is_host, read_address
from makoredis.base.record import record
from makoredis.client.wire import Refused

PREFIX = "MAKOREDIS_"
NAMES = tuple(PREFIX + name for name in ("ADDRESSES", "USER", "PASSWORD", "TLS", "CACERT", "CERT", "KEY"))
_OF_APPLICATIONS = tuple(PREFIX + name for name in ("SENTINELS", "MASTER_NAME", "SENTINEL_USER", "SENTINEL_PASSWORD"))
"""An application's profile has these too. The tools do not use them."""


@record
class Profile:
    """A text is empty if its variable is not set."""

    addresses: tuple[Address, ...] = ()
    user: str = ""
    password: str = ""
    has_tls: bool = False
    cacert: str = ""
    cert: str = ""
    key: str = ""

    def matching(self, hosts: list[str], port: int | None) -> list[Address]:
        """Returns the addresses that `--host` and `--port` select, or none if they name any other server."""
        found = [each for each in self.addresses if port in (None, each[1])]
        by_host = [[each for each in found if each[0].lower() == host.lower()] for host in hosts]
        if not hosts:
            return found
        return [each for group in by_host for each in group] if all(by_host) else []


def from_variables(values: Mapping[str, str], folder: Path = Path()) -> Profile:
    """Relative paths begin at `folder`. Raises: Refused."""
    places, user, password, tls, *files = (scalars.bare_secret(values.get(name, "")) for name in NAMES)
    try:
        addresses = tuple(read_address(word.strip()) for word in places.split(",") if places)
    except ValueError:
        addresses = ()
    if places and not (addresses and all(is_host(host) for host, _ in addresses)):
        raise Refused(f"{PREFIX}ADDRESSES is not a list of host:port, such as db1:6380,db2:6380")
    has_tls = scalars.boolean(tls) if tls else any(files)
    if has_tls is None:
        raise Refused(f"{PREFIX}TLS is neither yes nor no")
    cacert, cert, key = (file and str(folder / file) for file in files)
    return Profile(addresses, user, password, has_tls, cacert, cert, key)


def read_profile(path: Path) -> Profile:
    """No error repeats a line, which may be a secret. Raises: Refused."""
    try:
        lines = path.read_text("utf-8-sig", "surrogateescape").split("\n")
    except OSError as error:
        raise Refused(f"the profile {path}: {error.strerror}") from None
    values = {}
    for number, line in enumerate(map(str.strip, lines), 1):
        if line and not line.startswith("#"):
            name, separator, value = map(str.strip, line.partition("="))
            if not separator or name not in NAMES + _OF_APPLICATIONS:
                raise Refused(f"{path}:{number}: expected NAME=value, with one of these names: {', '.join(NAMES)}")
            values[name] = value[1:-1] if re.fullmatch(r"""(['"]).*\1""", value) else value
    try:
        profile = from_variables(values, path.parent)
    except Refused as error:
        raise Refused(f"{path}: {error}") from None
    if not profile.addresses:
        raise Refused(f"{path}: a profile needs {PREFIX}ADDRESSES, because its login is sent only there")
    return profile
