"""The command line of `makoredis init`, and the next steps that it prints."""

import argparse
import re
import shlex
from contextlib import suppress
from datetime import UTC, datetime
from ipaddress import ip_address
from pathlib import Path

import msgspec

from makoredis.admin.init import authority, contents, package, ports
from makoredis.admin.init.authority import HOST_LIFE
from makoredis.admin.init.contents import Login
from makoredis.admin.init.folder import DEPLOY, HOSTS_MIN, OPERATOR, PACKAGE, PROGRAMS, Folder, create
from makoredis.admin.init.plan import Plan, Ports
from makoredis.admin.init.remote import SSH_USER_HELP
from makoredis.admin.init.source import Source, free_ports, read_source
from makoredis.admin.options import arguments, tls_options
from makoredis.admin.tools.key_tools import carry_out
from makoredis.base.addresses import address_text, is_loopback
from makoredis.base.config import zone_name
from makoredis.base.scalars import secret_variable
from makoredis.client.wire import Address, Failed
from makoredis.server.users.user import DEFAULT

MAXMEMORY_BYTES_MIN = 16 << 20
_FOLDER = "makoredis-cluster"
_HOST_NAME = re.compile(r"(?![0-9.]*$)(?=.{1,253}$)\w[\w-]{0,62}(\.\w[\w-]{0,62})*", re.ASCII)
_HIDDEN = ("/home", "/root", "/run/user", "/tmp", "/var/tmp")
"""The archiver's unit hides these folders from it."""
_PORTS = {
    "tls_port": "for clients with TLS, the tools and joining nodes",
    "sentinel_tls_port": "for Sentinel clients with TLS",
    "port": "for clients without TLS",
    "sentinel_port": "for Sentinel clients without TLS",
    "peer_port": "between the nodes",
    "http_port": "for Prometheus",
}
_OF_SOURCE = ("master_name", "source_tls", "source_cacert", "source_ca_key", "source_user", "sentinel_user")


def main(words: list[str]) -> int:
    """Returns the exit status."""
    parser = _parser()
    options = parser.parse_args(words)
    actions = ("hosts", "add", "remove", "renew", "replace_authority", "retire_authority")
    given = [name for name in (*actions, "replace_sentinels", "close_plain_ports") if getattr(options, name)]
    if not (given or options.archiver or options.package):
        parser.error("name the hosts of a new cluster, as in --hosts db1,db2,db3")
    if options.package and not options.hosts and (given or options.archiver):
        parser.error("--package goes with --hosts, or alone")
    if options.archiver and given not in ([], ["hosts"]):
        parser.error("--archiver goes with --hosts, or alone")
    if not options.hosts and (options.maxmemory or options.archive or options.source or _given_ports(options)):
        parser.error("--maxmemory, --archive, --from and the ports go with --hosts")
    if not options.source and (name := next((each for each in _OF_SOURCE if getattr(options, each)), None)):
        parser.error(f"--{name.replace('_', '-')} goes with --from")
    if options.source_ca_key and not options.source_cacert:
        parser.error("--source-ca-key needs its certificate in --source-cacert")
    if options.hosts and len(options.hosts) < HOSTS_MIN:
        parser.error(f"--hosts: a cluster needs {HOSTS_MIN} hosts to survive the loss of one")
    hosts = options.hosts or options.add or []
    if options.zones and len(options.zones) != len(hosts):
        parser.error("--zones needs one zone for each host of --hosts or --add")
    zones = dict(zip(hosts, options.zones or [host.replace(":", "-")[:64] for host in hosts]))
    return carry_out(lambda: (_create if options.hosts else _change)(options, zones), options.folder)


def _parser() -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser(
        prog="makoredis init",
        description="Write the files of a secure cluster: a folder for each host, and one for the operator.",
    )
    folder = "where the folders are (default: makoredis-cluster)"
    parser.add_argument("folder", nargs="?", default=_FOLDER, type=arguments.directory, help=folder)
    action = parser.add_mutually_exclusive_group().add_argument
    hosts = "create a cluster on these hosts; clients and nodes must reach them by these names or addresses"
    action("--hosts", type=_hosts, metavar="HOST,HOST,HOST", help=hosts)
    action("--add", type=_hosts, metavar="HOST", help="write the folder of a further host")
    action("--remove", type=_host, metavar="HOST", help="take a host out of the profiles and Prometheus's targets")
    action("--renew", action="store_true", help="issue new certificates for all hosts")
    action("--replace-authority", action="store_true", help="issue them from a new authority, and trust both")
    action("--retire-authority", action="store_true", help="stop trusting the previous authority")
    sentinels = "after a takeover, stop the Sentinels' UNIT (default: redis-sentinel), and give the nodes their port"
    action("--replace-sentinels", nargs="?", const="redis-sentinel", type=_unit, metavar="UNIT", help=sentinels)
    action("--close-plain-ports", action="store_true", help="take only TLS from now on, on all hosts and on later ones")
    add = parser.add_argument
    add("--ssh-user", metavar="USER", help=f"for --replace-sentinels: {SSH_USER_HELP}")
    add("--package", type=package.package_file, metavar="FILE", help=f"have deploy.sh install {package.HELP}")
    add("--zones", type=_zones, metavar="ZONE,…", help="the zone of each host (default: each host is its own zone)")
    limit = "the limit for a node's data (default: 1gb, or the Redis's)"
    add("--maxmemory", type=_maxmemory, metavar="SIZE", help=limit)
    place = f"where the archive is: {arguments.ARCHIVE_FORMS} (default: {contents.ARCHIVE_FOLDER})"
    add("--archive", type=_place, metavar="PLACE", help=place)
    archiver = "the host of the archiver, with or without a node (default: the last host); alone, it moves the archiver"
    add("--archiver", type=_host, metavar="HOST", help=archiver)
    add = parser.add_argument_group("ports", "With --from, the defaults avoid the old deployment's.").add_argument
    for name, purpose in _PORTS.items():
        text = f"{purpose} (default: {getattr(Ports(), name) or 'closed, unless the old clients need it'})"
        add(f"--{name.replace('_', '-')}", type=arguments.port, metavar="PORT", help=text)
    _add_source_options(parser)
    return parser


def _add_source_options(parser: argparse.ArgumentParser) -> None:
    add = parser.add_argument_group("a Redis to take over").add_argument
    source = "serve the clients of this Sentinel or Redis as they are, and print the commands of the takeover"
    add("--from", dest="source", type=arguments.host_and_port, metavar="HOST:PORT", help=source)
    add("--master-name", metavar="NAME", help="the master, if the Sentinel has several")
    add("--source-user", metavar="USER", help="ACL user on the Redis; password: $REDISCLI_AUTH")
    add("--sentinel-user", metavar="USER", help="ACL user on the Sentinels; password: $MAKOREDIS_SENTINEL_PASSWORD")
    key = "the key of --source-cacert; it signs the new authority once, so that the old clients trust the hosts"
    add("--source-ca-key", type=arguments.file, metavar="FILE", help=key)
    tls_options.add_options(parser, "source-")


def _given_ports(options: argparse.Namespace) -> dict[str, int]:
    return {name: port for name in _PORTS if (port := getattr(options, name))}


def _unit(text: str) -> str:
    if not re.fullmatch(r"\w[\w:.@-]*", text, re.ASCII) or text.startswith("makoredis"):
        raise argparse.ArgumentTypeError(f"'{text}' is not a Sentinel's unit; put the folder before this option")
    return text


def _host(text: str) -> str:
    host, is_valid = arguments.host(text.strip()).lower(), False
    with suppress(ValueError):
        address = ip_address(host)
        host, is_valid = str(address), not address.is_unspecified and "%" not in host
    if is_loopback(host):
        raise argparse.ArgumentTypeError(f"other machines cannot reach {host}; for one machine, run `makoredis demo`")
    if not (is_valid or _HOST_NAME.fullmatch(host)):
        raise argparse.ArgumentTypeError(f"'{text}' is not a host's name or address")
    if host in (OPERATOR, DEPLOY, PACKAGE, PROGRAMS):
        raise argparse.ArgumentTypeError(f"the name '{host}' is taken in the folder; use the host's full name")
    return host


def _hosts(text: str) -> list[str]:
    hosts = [_host(word) for word in text.split(",")]
    if len({*hosts}) < len(hosts):
        raise argparse.ArgumentTypeError(f"{max(hosts, key=hosts.count)} is named twice")
    return hosts


def _zones(text: str) -> list[str]:
    with suppress(ValueError):
        if all(zones := [zone_name(word.strip()) for word in text.split(",")]):
            return zones
    raise argparse.ArgumentTypeError(f"'{text}' is not a list of names of letters, digits, '_', '.' and '-'")


def _maxmemory(text: str) -> str:
    if arguments.size(text) < MAXMEMORY_BYTES_MIN:
        raise argparse.ArgumentTypeError(f"'{text}' is too small; write a size such as 500mb or 2gb")
    return text.strip()


def _place(text: str) -> str:
    place = arguments.archive_place(text)
    if not re.fullmatch(r"(s3:/)?(/[\w.+=@-]+)+/?", place, re.ASCII) or ".." in place.split("/"):
        raise argparse.ArgumentTypeError(
            f"'{text}' is neither an absolute path nor s3://BUCKET/PREFIX in plain letters"
        )
    if any(map(Path(place).is_relative_to, _HIDDEN)):
        raise argparse.ArgumentTypeError(f"the archiver's unit hides {', '.join(_HIDDEN)}; choose another directory")
    return place


def _create(options: argparse.Namespace, zones: dict[str, str]) -> str:
    archiver, archive = options.archiver or options.hosts[-1], options.archive or contents.ARCHIVE_FOLDER
    plan = Plan(zones, options.maxmemory or "1gb", archiver, archive, ports=Ports(**_given_ports(options)))
    source, sentinel = None, Login("default", "")
    if options.source:
        source, sentinel = _read_source(options, plan)
    numbers = [port for port in msgspec.structs.astuple(plan.ports) if port]
    if len({*numbers}) < len(numbers):
        raise Failed(f"port {max(numbers, key=numbers.count)} has two purposes; see --help for the ports' defaults")
    if plan.ports.sentinel_port and not plan.ports.port:
        raise Failed("--sentinel-port names the nodes' plain ports, so pass --port too")
    first = _first_authority(options) if source and source.has_tls else authority.new_authority()
    folder = create(Path(options.folder), plan, options.package, first, source.users if source else {}, sentinel)
    own, at = folder.path / OPERATOR, plan.ports
    for_clients = ", ".join(map(str, filter(None, (at.tls_port, at.sentinel_tls_port, at.port, at.sentinel_port))))
    lines = [
        f"wrote {folder.path}, with maxmemory {plan.maxmemory} and an archive in {archive} on {archiver}",
        f"Keep a copy of {own} in a safe place. It has the secrets, and the archive's key.",
        f"Open the ports {for_clients} to clients, {at.tls_port} and {at.peer_port} between the hosts, "
        f"and {at.http_port} only to Prometheus.",
        f"Give {own / 'prometheus.yml'}, targets.json and alerts.yml to Prometheus.",
        *_bucket_steps(folder),
    ]
    if source is not None:
        return "\n".join([*lines, *_findings(folder, source), *_takeover_steps(options, folder)])
    lines += ["Install and start the cluster, and check it:", *_deploy_steps(folder, plan.hosts())]
    return "\n".join([*lines, f"Give {own / 'app.profile'} and ca.crt to the application."])


def _read_source(options: argparse.Namespace, plan: Plan) -> tuple[Source, Login]:
    """Completes the plan from the old deployment. Returns that, and its Sentinels' login."""
    (host, port), tls = options.source, tls_options.tls_of(options, "source-")
    login = Address(host, port, options.source_user or "default", secret_variable("REDISCLI_AUTH"), tls)
    sentinel = Login(options.sentinel_user or "default", secret_variable("MAKOREDIS_SENTINEL_PASSWORD"))
    as_sentinel = Address(host, port, sentinel.user, sentinel.password, tls)
    source = read_source(login, as_sentinel, options.master_name, plan.zones)
    if source.parameters.get("tls-auth-clients", "no") != "no" and not options.source_cacert:
        raise Failed(f"{source.master.place} checks client certificates; name their authority with --source-cacert")
    plan.ports, plan.parameters = free_ports(source, _given_ports(options)), dict(source.parameters)
    old_limit = plan.parameters.pop("maxmemory", "0")
    plan.maxmemory = options.maxmemory or old_limit
    plan.is_open, plan.sentinels = source.users[DEFAULT].is_open(), source.sentinels
    return source, sentinel if source.sentinels else Login("default", "")


def _first_authority(options: argparse.Namespace) -> authority.Authority:
    if not options.source_cacert:
        return authority.new_authority()
    key = Path(options.source_ca_key).read_bytes() if options.source_ca_key else None
    try:
        return authority.after_foreign(Path(options.source_cacert).read_bytes(), key)
    except (ValueError, TypeError) as error:
        raise Failed(f"{options.source_ca_key or options.source_cacert} cannot be used: {error}") from None


def _findings(folder: Folder, source: Source) -> list[str]:
    """Returns what the cluster has taken from the old deployment, and what the operator has to do about it."""
    plan, own = folder.plan, folder.path / OPERATOR
    users = ", ".join(name.decode(errors="replace") for name in source.users)
    settings = ", ".join(f"{name} {value}" for name, value in plan.parameters.items())
    lines = [f"The Redis at {source.master.place} has the users {users}. For its clients, the nodes get {settings}."]
    if plan.ports.port:
        close = f"`{_init(folder)} --close-plain-ports`"
        lines.append(f"Port {plan.ports.port} takes no TLS. Run {close} when all clients use {own / 'app.profile'}.")
    if source.has_tls and folder.authority.bridge is None:
        lines.append(f"Before the takeover, have the TLS clients and Sentinels trust {own / 'ca.crt'} too.")
    if plan.is_open:
        lines.append(
            "warning: as at the Redis, the default user has no password, and the nodes listen at all addresses of "
            "their hosts; guard the ports with a firewall, or set a password with CONFIG SET requirepass"
        )
    if plan.maxmemory == "0":
        lines.append("warning: as at the Redis, memory has no limit; set one with CONFIG SET maxmemory")
    return lines


def _takeover_steps(options: argparse.Namespace, folder: Folder) -> list[str]:
    old = folder.plan.sentinels
    follow = ["makoredis", "follow", address_text(*options.source)]
    follow += ["--master-name", old.master_name] if old else ["--cut-over"]
    for name in ("source_user", "sentinel_user"):
        follow += [f"--{name.replace('_', '-')}", user] if (user := getattr(options, name)) else []
    follow += [*tls_options.words_of(options, "source-", "source-"), "--users", "--verify"]
    follow += ["--profile", str(folder.path / OPERATOR / "admin.profile")]
    deploy, health = _deploy_steps(folder, folder.plan.hosts())
    replace = [f"  {_init(folder)} --replace-sentinels"] if old and old.hosts and not old.other_masters else []
    lines = ["Run these commands, and press Ctrl-C when `follow` says that it replicates:"]
    lines += [deploy, f"  {shlex.join(follow)}", *replace, health]
    if old is None:
        return [*lines, f"After `follow`, point the application to {_places(folder, 'port', 'tls_port')}."]
    return [*lines, *_other_sentinels(folder, old.elsewhere + (old.hosts if old.other_masters else []), old.kind)]


def _other_sentinels(folder: Folder, places: list[str], kind: str) -> list[str]:
    text = (
        f"The Sentinels at {', '.join(places)} do not follow the cluster's elections. Right after the takeover, point "
        f"their names, or their clients, to {_places(folder, kind)}, and stop them from watching this master."
    )
    return [text] if places else []


def _places(folder: Folder, *kinds: str) -> str:
    """Returns the hosts with the first of these ports that is open."""
    return contents.places(folder.plan, next(filter(None, (getattr(folder.plan.ports, kind) for kind in kinds))))


def _change(options: argparse.Namespace, zones: dict[str, str]) -> str:
    folder = Folder(Path(options.folder))
    plan, own = folder.plan, folder.path / OPERATOR
    again, targets = _init(folder), f"Give {own / 'targets.json'} to Prometheus."
    if options.add:
        folder.add(zones)
        lines = [f"wrote the files of {', '.join(zones)}. Install them:", *_deploy_steps(folder, [*zones]), targets]
    elif options.package:
        folder.set_package(options.package)
        lines = ["copied the package. Install it beside the hosts' versions:", *_deploy_steps(folder, plan.hosts())]
        restart = shlex.join(["makoredis", "restart", str(folder.path), "--package", str(folder.path / PACKAGE)])
        lines += ["Running services keep their version until you run:", f"  {restart}"]
    elif options.remove:
        folder.remove(options.remove)
        lines = [f"{options.remove} is off the lists. Remove its node by the id that `makoctl status` shows:"]
        lines += [f"  {_makoctl(folder)} remove ID", "Then run this on that host, if it still exists:"]
        lines += ["  systemctl disable --now makoredis@node", targets]
    elif options.archiver:
        old = plan.archiver
        folder.move_archiver(options.archiver)
        lines = [f"wrote the archiver's files for {plan.archiver}. Run this on {old}, if it still exists:"]
        lines += ["  systemctl disable --now makoredis-archive", *_bucket_steps(folder)]
        if plan.archive.startswith("/"):
            lines.append(f"Move {plan.archive} to the new host, or retire that archive with MAKO ARCHIVE FORGET.")
        lines += ["Then install the files:", *_deploy_steps(folder, [plan.archiver])]
    elif options.replace_sentinels:
        lines = [ports.replace_sentinels(folder, options.replace_sentinels, options.ssh_user)]
        lines += _other_sentinels(folder, plan.sentinels.elsewhere, plan.sentinels.kind) if plan.sentinels else []
    elif options.close_plain_ports:
        lines = [ports.close_plain(folder)]
    elif options.replace_authority:
        folder.replace_authority()
        lines = ["issued certificates from a new authority. Install them:", *_deploy_steps(folder, plan.hosts())]
        lines += [f"Give {own / 'ca.crt'} to all clients. Then end the trust in the old authority:"]
        lines += [f"  {again} --retire-authority"]
    elif options.retire_authority:
        folder.retire_authority()
        lines = ["only the new authority is trusted. Install the files:", *_deploy_steps(folder, plan.hosts())]
        lines += [f"Give {own / 'ca.crt'} to all clients again."]
    else:
        if (end := folder.authority.certificate.not_valid_after_utc) < datetime.now(UTC) + HOST_LIFE:
            raise Failed(f"the authority ends on {end:%Y-%m-%d}, within a year; run `{again} --replace-authority`")
        folder.renew()
        lines = ["issued new certificates. Install them; nothing restarts:", *_deploy_steps(folder, plan.hosts())]
    return "\n".join([*lines, *(f"warning: {text}" for text in folder.warnings)])


def _init(folder: Folder) -> str:
    return shlex.join(["makoredis", "init", *[str(folder.path)] * (folder.path != Path(_FOLDER))])


def _bucket_steps(folder: Folder) -> list[str]:
    file = folder.path / folder.plan.archiver / "archive.env"
    text = f"Put the bucket's credentials into {file}."
    text += "" if (folder.path / PACKAGE).exists() else " That host needs `pip install 'makoredis[archive]'`."
    return [text] if folder.plan.archive.startswith("s3://") else []


def _deploy_steps(folder: Folder, hosts: list[str]) -> list[str]:
    return [f"  {shlex.join([str(folder.path / DEPLOY), *hosts])}", f"  {_makoctl(folder)} health"]


def _makoctl(folder: Folder) -> str:
    return shlex.join(["makoctl", "--profile", str(folder.path / OPERATOR / "admin.profile")])
