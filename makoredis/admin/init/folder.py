"""The folder of `makoredis init`, with a subfolder for the operator and one for each host.

Only the certificates, the lists of hosts, changed ports, the package and the scripts are ever replaced.
Any other file is written if it is missing, so it keeps the operator's edits. Each change can be repeated after an
interruption.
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
from makoredis.admin.init.contents import ADMIN, ROLES, Login
from makoredis.admin.init.plan import Plan, Ports
from makoredis.admin.init.source import addresses_of
from makoredis.base.files import replace_file, sync_directory
from makoredis.client.profile import read_profile
from makoredis.client.wire import Address, Failed, Refused, Wire
from makoredis.server.users.user import DEFAULT, User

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
_SENTINELS = re.compile(rb"(?<=MAKOREDIS_SENTINELS=)[^\r\n]*")
_NODE_UNIT = "makoredis@.service"
_ARCHIVE_UNIT = "makoredis-archive.service"
"""`install.sh` installs a service only if the host's folder has its unit."""
_AWAITED = "awaited"
"""This marks a first host until `deploy.sh` has installed it. Meanwhile the script does not wait for the others."""


def create(
    path: Path, plan: Plan, package: Path | None, first: Authority, old_users: Mapping[bytes, User], sentinel: Login
) -> "Folder":
    """Writes a new folder, whole or not at all. Raises: Failed, OSError.

    Args:
        old_users: `follow --users` will copy these, so the folder's users get other names.
        sentinel: it will also give the Sentinel ports this login.
    """
    if os.path.lexists(path):
        raise Failed(f"{path} exists, and nothing is overwritten; name another folder, or use --add or --renew")
    logins = {role: Login(_free_name(role, old_users), secrets.token_hex(32)) for role in ROLES}
    users = contents.users(logins).encode() + (old_users[DEFAULT].describe() + b"\n" if plan.is_open else b"")
    own: dict[str, str | bytes] = {
        "cluster.json": _encoded(plan),
        "authority.pem": first.encoded(),
        **{name: secrets.token_hex(32) + "\n" for name in ("masterauth", "requirepass", "archive.key")},
        "prometheus.yml": contents.PROMETHEUS,
        "alerts.yml": shipped("conf/deploy/alerts.yml"),
    }
    for role, login in logins.items():
        sentinels = contents.sentinel_profile(plan, sentinel) if role == "app" else ""
        own[f"{role}.profile"] = contents.profile(plan, login) + sentinels
    path.parent.mkdir(parents=True, exist_ok=True)
    with tempfile.TemporaryDirectory(prefix=".makoredis-init-", dir=path.parent) as temporary:
        new = Path(temporary, "new")
        _add_files(new, {DEPLOY: shipped(f"init/{DEPLOY}")})
        (new / DEPLOY).chmod(0o700)
        _add_files(new / OPERATOR, own)
        for host in plan.zones:
            _add_files(new / host, {"users.acl": users, _AWAITED: ""})
        Folder(new).write_hosts(plan.hosts())
        if package is not None:
            Folder(new).set_package(package)
        new.rename(path)
    sync_directory(path.parent)
    return Folder(path)


def _free_name(role: str, old_users: Mapping[bytes, User]) -> str:
    """The administrator always has the prefix, because a later takeover may bring a user `admin`."""
    name = f"makoredis-{role}" if role == ADMIN else role
    while name.encode() in old_users:
        name = f"makoredis-{name}"
    return name


class Folder:
    """An existing folder. Its methods raise Failed, Refused and OSError."""

    def __init__(self, path: Path) -> None:
        self.path, self._own = path, path / OPERATOR
        self.warnings: list[str] = []
        """Each names an edited file that a change has left as it was."""
        file = self.plan_file = self._own / "cluster.json"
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
        self._renew_scripts([*zones])
        self.write_hosts([*zones])

    def remove(self, host: str) -> None:
        """Takes a host off the lists. Its subfolder stays, but installs no node."""
        if host not in self.plan.zones:
            raise Failed(f"{host} is not one of the hosts: {', '.join(self.plan.zones)}")
        if len(self.plan.zones) <= HOSTS_MIN:
            raise Failed(f"a cluster needs {HOSTS_MIN} hosts; first add another one with --add")
        if host == self.plan.archiver:
            raise Failed(f"{host} runs the archiver; first move that with --archiver HOST")
        for name in (_NODE_UNIT, _AWAITED):
            (self.path / host / name).unlink(missing_ok=True)
        del self.plan.zones[host]
        self.write_hosts([])

    def move_archiver(self, host: str) -> None:
        if host == self.plan.archiver:
            raise Failed(f"{host} runs the archiver already")
        (self.path / self.plan.archiver / _ARCHIVE_UNIT).unlink(missing_ok=True)
        self.plan.archiver = host
        self._renew_scripts([host])
        self.write_hosts([host])

    def set_package(self, package: Path) -> None:
        """Has `deploy.sh` install this package."""
        replace_file(self.path / PROGRAMS, shipped(f"init/{PROGRAMS}"), _PRIVATE)
        replace_file(self.path / PACKAGE, package.read_bytes(), _PRIVATE)
        self._renew_scripts(self.plan.hosts())

    def _renew_scripts(self, hosts: list[str]) -> None:
        """The scripts of an earlier release know neither a package, nor where the present units read their files."""
        for host in hosts:
            (self.path / host).mkdir(0o700, exist_ok=True)
            replace_file(self.path / host / "install.sh", shipped("init/install.sh"), _PRIVATE)
        replace_file(self.path / DEPLOY, shipped(f"init/{DEPLOY}"), 0o700)

    def set_ports(self, ports: Ports) -> None:
        """Notes new values of `contents.changing_ports`, for later hosts and for hosts that are installed again."""
        old, new = (contents.changing_ports(each).encode() for each in (self.plan.ports, ports))
        for file in sorted(self.path.glob("*/makoredis.yml")):  # a removed host may be added again
            text = file.read_bytes().replace(old, new)
            replace_file(file, text, _PRIVATE)
            if new not in text:
                self.warnings.append(f"the ports in {file} were edited; set {' '.join(new.decode().split())} there")
        self.plan.ports = ports
        self.write_hosts([])

    def tls(self, trusted: bytes) -> ssl.SSLContext:
        """Returns the operator's context for a connection to a node."""
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        context.load_verify_locations(cadata=trusted.decode())
        if self.plan.needs_certificates():
            context.load_cert_chain(self._own / "client.pem")
        return context

    def renew(self) -> None:
        self._issue(self.plan.hosts())

    def replace_authority(self) -> None:
        """Issues all certificates from a new authority, and trusts both. A repetition keeps the new one."""
        if self.authority.trusts_foreign():
            raise Failed(
                "the old Redis's authority is still trusted; first give ca.crt to all clients, and end that "
                "trust with --retire-authority"
            )
        self._set_authority(self.authority if self.authority.previous else self.authority.successor())

    def retire_authority(self) -> None:
        """Ends the trust in the previous authority, once every node proves that it does not need it."""
        context = self.tls(authority.certificates_pem(self.authority.certificate))
        for host in self.plan.zones:
            try:
                Wire(Address(host, self.plan.ports.tls_port, "default", "", context), CHECK_SECONDS).close()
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
        plan = self.plan
        places, sentinels = (
            contents.places(plan, port) for port in (plan.ports.tls_port, plan.ports.sentinel_tls_port)
        )
        self._issue(hosts)
        replace_file(self._own / "targets.json", contents.targets(plan).encode(), 0o644)
        lists = [self.path / host / name for host in plan.hosts() for name in ("makoredis.env", "archive.env")]
        for file in filter(Path.exists, (*lists, *(self._own / f"{role}.profile" for role in ROLES))):
            text, count = _ADDRESSES.subn(lambda at: at[1] + (at[2] or at[3]) + places.encode(), file.read_bytes())
            if count:
                replace_file(file, _SENTINELS.sub(sentinels.encode(), text), _PRIVATE)
            else:
                self.warnings.append(f"found no list of hosts in {file}; put {places} there")
        replace_file(self.plan_file, _encoded(plan), _PRIVATE)

    def _issue(self, hosts: list[str]) -> None:
        plan, trusted = self.plan, self.authority.trusted()
        for host in hosts:
            _add_files(self.path / host, self._files_of(host))
            replace_file(self.path / host / "ca.crt", trusted, 0o644)
            if host in plan.zones:  # an old Redis's Sentinels may name it by its address, and their clients check that
                addresses = addresses_of(host) if "tls-auth-clients" in plan.parameters else []
                replace_file(self.path / host / "node.pem", self.authority.issue(host, *addresses), _PRIVATE)
        if plan.needs_certificates() and plan.archiver in hosts:
            for folder in (self._own, self.path / plan.archiver):
                replace_file(folder / "client.pem", self.authority.issue("makoredis-tools"), _PRIVATE)
        replace_file(self._own / "ca.crt", trusted, 0o644)

    def _files_of(self, host: str) -> dict[str, str | bytes]:
        plan = self.plan
        found: dict[str, str | bytes] = {"install.sh": shipped("init/install.sh"), "origin": plan.origin + "\n"}
        if host in plan.zones:
            found["masterauth"] = (self._own / "masterauth").read_bytes()
            found["users.acl"] = ""  # a later host takes the cluster's users
            own = self._own / "requirepass"  # in a folder of 0.10.0, the administrator is the default user
            found["requirepass"] = own.read_bytes() if own.exists() else self._login(ADMIN).password + "\n"
            found["makoredis.yml"] = contents.configuration(plan, host)
            found["makoredis.env"] = contents.node_environment(plan)
            found[_NODE_UNIT] = shipped(f"conf/deploy/{_NODE_UNIT}")
        if host == plan.archiver:
            found["archive.key"] = (self._own / "archive.key").read_bytes()
            found["archive.env"] = contents.archive_environment(plan, self._login("archive"))
            found[_ARCHIVE_UNIT] = shipped(f"conf/deploy/{_ARCHIVE_UNIT}")
            if plan.archive.startswith("/") and not Path(plan.archive).is_relative_to(contents.ARCHIVE_FOLDER):
                found["place.conf"] = contents.archive_drop_in(plan.archive)
        return found

    def _login(self, name: str) -> Login:
        file = self._own / f"{name}.profile"
        if not (profile := read_profile(file)).password:
            raise Failed(f"{file} has no MAKOREDIS_PASSWORD, and a host's files need it; put it back")
        return Login(profile.user or "default", profile.password)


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
