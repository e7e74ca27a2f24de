"""The text of the files that `makoredis init` writes."""

import json
from collections.abc import Iterable, Mapping
from hashlib import sha256

from makoredis.base.addresses import DEFAULT_PORT, address_text
from makoredis.base.config import PEER_PORT_OFFSET

SENTINEL_PORT = 26379
HTTP_PORT = 9380
ETC = "/etc/makoredis"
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


def places(hosts: Iterable[str]) -> str:
    return ",".join(address_text(host, DEFAULT_PORT) for host in hosts)


def users(passwords: Mapping[str, str]) -> str:
    """Returns an `aclfile`, which has only the passwords' hashes."""
    hashed = {name: sha256(passwords[name].encode()).hexdigest() for name in RIGHTS}
    return "".join(f"user {name} on #{hashed[name]} {rules}\n" for name, rules in RIGHTS.items())


def profile(hosts: Iterable[str], user: str, password: str, cacert: str = "ca.crt") -> str:
    return (
        f"MAKOREDIS_ADDRESSES={places(hosts)}\n"
        f"MAKOREDIS_USER={user}\n"
        f"MAKOREDIS_PASSWORD={password}\n"
        f"MAKOREDIS_CACERT={cacert}\n"
    )


def targets(hosts: Iterable[str]) -> str:
    return json.dumps([{"targets": [address_text(host, HTTP_PORT) for host in hosts]}], indent=2) + "\n"


def configuration(host: str, zone: str, maxmemory: str) -> str:
    return f"""\
# This host's node. It finds the others by the addresses in makoredis.env.
replication_factor: 3
durability: sync
nodes:
  node:
    host: "{"::" if ":" in host else "0.0.0.0"}"
    announce_host: "{host}"
    zone: "{zone}"
    dir: /var/lib/makoredis/data
    port: 0
    tls_port: {DEFAULT_PORT}
    peer_port: {DEFAULT_PORT + PEER_PORT_OFFSET}
    sentinel_tls_port: {SENTINEL_PORT}
    http_port: {HTTP_PORT}
parameters:
  maxmemory: {maxmemory}
  maxmemory-clients: 15%
  archive-expected: yes
  requirepass: {{file: {ETC}/requirepass}}
  masterauth: {{file: {ETC}/masterauth}}
  aclfile: {ETC}/users.acl
  tls-cert-file: {ETC}/node.pem
  tls-key-file: {ETC}/node.pem
  tls-ca-cert-file: {ETC}/ca.crt
  tls-auth-clients: no
  tls-cluster: yes
  tls-replication: yes
"""


def node_environment(hosts: Iterable[str]) -> str:
    return f"OPTIONS=--join {places(hosts)}\n"


def archive_environment(hosts: Iterable[str], password: str, place: str) -> str:
    login = profile(hosts, "archive", password, f"{ETC}/ca.crt")
    bucket = "# AWS_ACCESS_KEY_ID=\n# AWS_SECRET_ACCESS_KEY=\n# AWS_ENDPOINT_URL=\n" * place.startswith("s3://")
    return f"PLACE={place}\nOPTIONS=--keep 7d\n{login}{bucket}"


def archive_drop_in(place: str) -> str:
    """Returns the part of the archiver's unit that lets it write to a directory."""
    return f"[Unit]\nRequiresMountsFor={place}\n\n[Service]\nReadWritePaths={place}\n"
