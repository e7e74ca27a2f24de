"""The folder of `makoredis init`, with a subfolder for the operator and one for each host.

Only the certificates, the lists of hosts, and the package with its scripts are ever replaced. Any other file is written
if it is missing, so it keeps the operator's edits. Each change can be repeated after an interruption.
"""

import os
import re
import secrets
import ssl
import tempfile
from collections.abc import Mapping
from importlib.resources import files
from pathlib import Path

import msgspec

from makoredis.admin.init import authority, contents
from makoredis.admin.init.authority import Authority
from makoredis.base.addresses import DEFAULT_PORT
from makoredis.base.files import replace_file, sync_directory
from makoredis.client.profile import read_profile
from makoredis.client.wire import Address, Failed, Refused, Wire

OPERATOR = "operator"
DEPLOY = "deploy.sh"
PROGRAMS = "programs.sh"
PACKAGE = "package.tar.gz"
HOSTS_MIN = 3
CHECK_SECONDS = 5.0
_PRIVATE = 0o600
_ADDRESSES = re.compile(
    rb"((?:^(?:\xef\xbb\xbf)?|[\r\n])[ \t]*)"
    rb"(?:(MAKOREDIS_ADDRESSES[ \t]*=)[^\r\n]*|(OPTIONS[ \t]*=[^\r\n]*?--join[ =]+)[^\s'\"]+)"
)
_PROFILES = {"admin": "default"} | {user: user for user in contents.RIGHTS}
"""This maps the name of each profile to its user."""
_NODE_UNIT = "makoredis@.service"
_ARCHIVE_UNIT = "makoredis-archive.service"
"""`install.sh` installs a service only if the host's folder has its unit."""


class Plan(msgspec.Struct):
    """The operator's `cluster.json` has this."""

    zones: dict[str, str]
    """These are the hosts with a node, each with its zone."""
    maxmemory: str
    archiver: str
    archive: str
    origin: str = msgspec.field(default_factory=lambda: secrets.token_hex(16))
    """A host takes files only from the folder with this id."""

    def hosts(self) -> list[str]:
        return [*dict.fromkeys([*self.zones, self.archiver])]


def create(path: Path, plan: Plan, package: Path | None = None) -> "Folder":
    """Writes a new folder, whole or not at all. Raises: Failed, OSError."""
    if os.path.lexists(path):
        raise Failed(f"{path} exists, and nothing is overwritten; name another folder, or use --add or --renew")
    passwords = {name: secrets.token_hex(32) for name in _PROFILES.values()}
    own: dict[str, str | bytes] = {
        "cluster.json": _encoded(plan),
        "authority.pem": authority.new_authority().encoded(),
        "masterauth": secrets.token_hex(32) + "\n",
        "archive.key": secrets.token_hex(32) + "\n",
        "prometheus.yml": contents.PROMETHEUS,
        "alerts.yml": shipped("conf/deploy/alerts.yml"),
    }
    for name, user in _PROFILES.items():
        own[f"{name}.profile"] = contents.profile(plan.zones, user, passwords[user])
    path.parent.mkdir(parents=True, exist_ok=True)
    with tempfile.TemporaryDirectory(prefix=".makoredis-init-", dir=path.parent) as temporary:
        new = Path(temporary, "new")
        _add_files(new, {DEPLOY: shipped(f"init/{DEPLOY}")})
        (new / DEPLOY).chmod(0o700)
        _add_files(new / OPERATOR, own)
        for host in plan.zones:
            _add_files(new / host, {"users.acl": contents.users(passwords)})
        Folder(new).write_hosts(plan.hosts())
        if package is not None:
            Folder(new).set_package(package)
        new.rename(path)
    sync_directory(path.parent)
    return Folder(path)


class Folder:
    """An existing folder. Its methods raise Failed, Refused and OSError."""

    def __init__(self, path: Path) -> None:
        self.path, self._own = path, path / OPERATOR
        self.unlisted: list[Path] = []
        """`write_hosts` has found no list of hosts in these files, and has left them as they were."""
        file = self._own / "cluster.json"
        if not file.exists():
            raise Failed(f"{path} is no folder of `makoredis init`; name that folder, or create one with --hosts")
        try:
            self.plan = msgspec.json.decode(file.read_bytes(), type=Plan)
            file = self._own / "authority.pem"
            self.authority = authority.decode(file.read_bytes())
        except (ValueError, TypeError) as error:
            raise Failed(f"{file} is damaged ({error}); restore it from your copy") from None

    def add(self, zones: Mapping[str, str]) -> None:
        for host in zones:
            if host in self.plan.zones:
                raise Failed(f"{host} has a node already; {self.path / DEPLOY} installs it again")
        self.plan.zones |= zones
        self.write_hosts([*zones])

    def remove(self, host: str) -> None:
        """Takes a host off the lists. Its subfolder stays, but installs no node."""
        if host not in self.plan.zones:
            raise Failed(f"{host} is not one of the hosts: {', '.join(self.plan.zones)}")
        if len(self.plan.zones) <= HOSTS_MIN:
            raise Failed(f"a cluster needs {HOSTS_MIN} hosts; first add another one with --add")
        if host == self.plan.archiver:
            raise Failed(f"{host} runs the archiver; first move that with --archiver HOST")
        (self.path / host / _NODE_UNIT).unlink(missing_ok=True)
        del self.plan.zones[host]
        self.write_hosts([])

    def move_archiver(self, host: str) -> None:
        if host == self.plan.archiver:
            raise Failed(f"{host} runs the archiver already")
        (self.path / self.plan.archiver / _ARCHIVE_UNIT).unlink(missing_ok=True)
        self.plan.archiver = host
        self.write_hosts([host])

    def set_package(self, package: Path) -> None:
        """Has `deploy.sh` install this package. The scripts are renewed, because those of 0.10.0 know no package."""
        replace_file(self.path / PROGRAMS, shipped(f"init/{PROGRAMS}"), _PRIVATE)
        replace_file(self.path / PACKAGE, package.read_bytes(), _PRIVATE)
        for host in self.plan.hosts():
            replace_file(self.path / host / "install.sh", shipped("init/install.sh"), _PRIVATE)
        replace_file(self.path / DEPLOY, shipped(f"init/{DEPLOY}"), 0o700)

    def renew(self) -> None:
        self._issue(self.plan.hosts())

    def replace_authority(self) -> None:
        """Issues all certificates from a new authority, and trusts both. A repetition keeps the new one."""
        self._set_authority(self.authority if self.authority.previous else self.authority.successor())

    def retire_authority(self) -> None:
        """Ends the trust in the previous authority, once every node proves that it does not need it."""
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        context.load_verify_locations(cadata=authority.certificates_pem(self.authority.certificate).decode())
        for host in self.plan.zones:
            try:
                Wire(Address(host, DEFAULT_PORT, "default", "", context), CHECK_SECONDS).close()
            except Refused as error:
                remedy = f"run `{self.path / DEPLOY} {host}` and start its node, or --remove it if it is gone"
                raise Failed(f"{host} shows no certificate of the new authority ({error}); {remedy}") from None
        self._set_authority(Authority(self.authority.key, self.authority.certificate))

    def _set_authority(self, new: Authority) -> None:
        replace_file(self._own / "authority.pem", new.encoded(), _PRIVATE)
        self.authority = new
        self.renew()

    def write_hosts(self, hosts: list[str]) -> None:
        """Gives these hosts new certificates and their missing files, and updates the lists of hosts."""
        plan, places = self.plan, contents.places(self.plan.zones).encode()
        self._issue(hosts)
        replace_file(self._own / "targets.json", contents.targets(plan.zones).encode(), 0o644)
        lists = [self.path / host / name for host in plan.hosts() for name in ("makoredis.env", "archive.env")]
        for file in filter(Path.exists, (*lists, *(self._own / f"{name}.profile" for name in _PROFILES))):
            text, count = _ADDRESSES.subn(lambda match: match[1] + (match[2] or match[3]) + places, file.read_bytes())
            if count:
                replace_file(file, text, _PRIVATE)
            else:
                self.unlisted.append(file)
        replace_file(self._own / "cluster.json", _encoded(plan), _PRIVATE)

    def _issue(self, hosts: list[str]) -> None:
        trusted = self.authority.trusted()
        for host in hosts:
            _add_files(self.path / host, self._files_of(host))
            replace_file(self.path / host / "ca.crt", trusted, 0o644)
            if host in self.plan.zones:
                replace_file(self.path / host / "node.pem", self.authority.issue(host), _PRIVATE)
        replace_file(self._own / "ca.crt", trusted, 0o644)

    def _files_of(self, host: str) -> dict[str, str | bytes]:
        plan = self.plan
        found: dict[str, str | bytes] = {"install.sh": shipped("init/install.sh"), "origin": plan.origin + "\n"}
        if host in plan.zones:
            found["masterauth"] = (self._own / "masterauth").read_bytes()
            found["users.acl"] = ""  # a later host takes the cluster's users
            found["requirepass"] = self._password("admin") + "\n"
            found["makoredis.yml"] = contents.configuration(host, plan.zones[host], plan.maxmemory)
            found["makoredis.env"] = contents.node_environment(plan.zones)
            found[_NODE_UNIT] = shipped(f"conf/deploy/{_NODE_UNIT}")
        if host == plan.archiver:
            found["archive.key"] = (self._own / "archive.key").read_bytes()
            found["archive.env"] = contents.archive_environment(plan.zones, self._password("archive"), plan.archive)
            found[_ARCHIVE_UNIT] = shipped(f"conf/deploy/{_ARCHIVE_UNIT}")
            if plan.archive.startswith("/") and not Path(plan.archive).is_relative_to(contents.ARCHIVE_FOLDER):
                found["place.conf"] = contents.archive_drop_in(plan.archive)
        return found

    def _password(self, name: str) -> str:
        file = self._own / f"{name}.profile"
        if not (password := read_profile(file).password):
            raise Failed(f"{file} has no MAKOREDIS_PASSWORD, and a host's files need it; put it back")
        return password


def _encoded(plan: Plan) -> bytes:
    return msgspec.json.format(msgspec.json.encode(plan)) + b"\n"


def shipped(name: str) -> bytes:
    return files("makoredis.admin").joinpath(name).read_bytes()


def _add_files(folder: Path, by_name: Mapping[str, str | bytes]) -> None:
    """Writes the files that are missing. Only their owner can read them, except for Prometheus's."""
    folder.mkdir(0o700, exist_ok=True)
    for name, content in by_name.items():
        if not os.path.lexists(folder / name):
            mode = 0o644 if name in ("prometheus.yml", "alerts.yml") else _PRIVATE
            replace_file(folder / name, content if isinstance(content, bytes) else os.fsencode(content), mode)
