"""The text of the files that `makoredis init` writes."""

import json
from collections.abc import Mapping
from hashlib import sha256
from ipaddress import ip_address

from makoredis.admin.init.plan import Plan, Ports
from makoredis.base.addresses import address_text
from makoredis.base.record import record

ETC = "/etc/makoredis"
ARCHIVER_ETC = "/etc/makoredis-archive"
ARCHIVE_FOLDER = "/var/lib/makoredis-archive"

_BACKUP = "+mako|backup +mako|snapshot +dbsize"
_FEED = f"+mako|archive +mako|status {_BACKUP}"
_DEFINE = "+mako|status +mako|restore +mako|define +mako|definitions"
_FOLLOW = (
    f"~* &* +@read +@write +@transaction -@admin +select +ping +info +publish +spublish +function|list +mako|standby "
    f"{_DEFINE}"
)
RIGHTS = {
    "app": "~* &* +@all -@admin -@dangerous +info +role +keys +sort +sort_ro",
    "status": "+mako|status +mako|health +mako|slots +mako|plan",
    "backup": _BACKUP,
    "archive": _FEED,
    "changes": _FEED,
    "serve-replicas": _FEED,
    "standby-source": _FEED,
    "wait-replica": "+mako|archive +mako|status +select +publish &__makoredis__:wait-replica",
    "export": f"%R~* +exists +function|list +mako|definitions {_BACKUP}",
    "import": (
        "~* +mako.load +restore +rpush +sadd +zadd +hset +setrange +xadd +xsetid +pexpireat +hpexpireat +exists "
        f"+dbsize +select +multi +exec +discard +watch +llen +xlen +hlen +scard +zcard +strlen +ping +info {_DEFINE}"
    ),
    "follow": _FOLLOW,
    "switchover": f"{_FOLLOW} +mako|archive {_BACKUP}",
}
"""These are the ACL rules of each user. The tools' are those of docs/security.md, "Least rights"."""

ADMIN = "admin"
_ROLES = {ADMIN: "~* &* +@all", **RIGHTS}
ROLES = tuple(_ROLES)
"""Each has a user, and a profile of its name."""

PROMETHEUS = """\
# Start Prometheus with this file, or copy its job and rules into yours. `makoredis init` updates targets.json.
rule_files: [alerts.yml]
scrape_configs:
  - job_name: makoredis
    scrape_interval: 15s
    scrape_timeout: 10s
    file_sd_configs:
      - files: [targets.json]
"""


@record
class Login:
    user: str
    password: str


def places(plan: Plan, port: int) -> str:
    return ",".join(address_text(host, port) for host in plan.zones)


def users(logins: Mapping[str, Login]) -> str:
    """Returns an `aclfile`, which has only the passwords' hashes."""
    hashed = {role: sha256(login.password.encode()).hexdigest() for role, login in logins.items()}
    return "".join(f"user {logins[role].user} on #{hashed[role]} {rules}\n" for role, rules in _ROLES.items())


def profile(plan: Plan, login: Login, folder: str = "") -> str:
    return (
        f"MAKOREDIS_ADDRESSES={places(plan, plan.ports.tls_port)}\n"
        f"MAKOREDIS_USER={login.user}\n"
        f"MAKOREDIS_PASSWORD={login.password}\n"
        f"MAKOREDIS_CACERT={folder}ca.crt\n"
    ) + f"MAKOREDIS_CERT={folder}client.pem\nMAKOREDIS_KEY={folder}client.pem\n" * plan.needs_certificates()


def sentinel_profile(plan: Plan, login: Login) -> str:
    """Returns the lines that an application's profile has beyond a tool's."""
    return (
        f"MAKOREDIS_SENTINELS={places(plan, plan.ports.sentinel_tls_port)}\n"
        f"MAKOREDIS_MASTER_NAME={plan.sentinels.master_name if plan.sentinels else 'makoredis'}\n"
    ) + f"MAKOREDIS_SENTINEL_USER={login.user}\nMAKOREDIS_SENTINEL_PASSWORD={login.password}\n" * bool(login.password)


def targets(plan: Plan) -> str:
    return json.dumps([{"targets": places(plan, plan.ports.http_port).split(",")}], indent=2) + "\n"


def changing_ports(ports: Ports) -> str:
    """Returns the lines of the ports that `init` changes later. They are parameters, which CONFIG REWRITE can write."""
    values = {"port": ports.port, "sentinel-port": ports.sentinel_port, "sentinel-tls-port": ports.sentinel_tls_port}
    return "".join(f"  {name}: {port}\n" for name, port in values.items())


def configuration(plan: Plan, host: str) -> str:
    parameters = {"tls-auth-clients": "no", **plan.parameters}
    guard = "protected-mode: no" if plan.is_open else f"requirepass: {{file: {ETC}/requirepass}}"
    return f"""\
# This host's node. It finds the others by the addresses in /etc/default/makoredis.
replication_factor: 3
durability: sync
nodes:
  node:
    host: "{_wildcards(host)}"
    announce_host: "{host}"
    zone: "{plan.zones[host]}"
    dir: /var/lib/makoredis/data
    port: 0  # leaves it to the parameter
    tls_port: {plan.ports.tls_port}
    peer_port: {plan.ports.peer_port}
    http_port: {plan.ports.http_port}
parameters:
{changing_ports(plan.ports)}\
  maxmemory: {plan.maxmemory}
  maxmemory-clients: 15%
  archive-expected: yes
  {guard}
  masterauth: {{file: {ETC}/masterauth}}
  aclfile: {ETC}/users.acl
  tls-cert-file: {ETC}/node.pem
  tls-key-file: {ETC}/node.pem
  tls-ca-cert-file: {ETC}/ca.crt
  tls-cluster: yes
  tls-replication: yes
""" + "".join(f"  {name}: {json.dumps(value)}\n" for name, value in parameters.items())


def _wildcards(host: str) -> str:
    """A name may have addresses of either family. `-` lets a machine without IPv6 start."""
    try:
        return "::" if ip_address(host).version == 6 else "0.0.0.0"
    except ValueError:
        return "0.0.0.0 -::"


def node_environment(plan: Plan) -> str:
    return f"OPTIONS=--join {places(plan, plan.ports.tls_port)}\n"


def archive_environment(plan: Plan, login: Login) -> str:
    bucket = "# AWS_ACCESS_KEY_ID=\n# AWS_SECRET_ACCESS_KEY=\n# AWS_ENDPOINT_URL=\n" * plan.archive.startswith("s3://")
    return f"PLACE={plan.archive}\nOPTIONS=--keep 7d\n{profile(plan, login, f'{ARCHIVER_ETC}/')}{bucket}"


def archive_drop_in(place: str) -> str:
    """Returns the part of the archiver's unit that lets it write to a directory."""
    return f"[Unit]\nRequiresMountsFor={place}\n\n[Service]\nReadWritePaths={place}\n"
