"""The command line of `makoredis init`, and the next steps that it prints."""

import argparse
import re
import shlex
from contextlib import suppress
from datetime import UTC, datetime
from ipaddress import ip_address
from pathlib import Path

from makoredis.admin.init import contents, package
from makoredis.admin.init.authority import HOST_LIFE
from makoredis.admin.init.folder import DEPLOY, HOSTS_MIN, OPERATOR, PACKAGE, PROGRAMS, Folder, Plan, create
from makoredis.admin.options import arguments
from makoredis.admin.tools.key_tools import carry_out
from makoredis.base.addresses import DEFAULT_PORT, is_loopback
from makoredis.base.config import PEER_PORT_OFFSET, zone_name
from makoredis.client.wire import Failed

MAXMEMORY_BYTES_MIN = 16 << 20
_HOST_NAME = re.compile(r"(?![0-9.]*$)(?=.{1,253}$)\w[\w-]{0,62}(\.\w[\w-]{0,62})*", re.ASCII)
_HIDDEN = ("/home", "/root", "/run/user", "/tmp", "/var/tmp")
"""The archiver's unit hides these folders from it."""


def main(words: list[str]) -> int:
    """Returns the exit status."""
    parser = _parser()
    options = parser.parse_args(words)
    actions = ("hosts", "add", "remove", "renew", "replace_authority", "retire_authority")
    given = [name for name in actions if getattr(options, name)]
    if not (given or options.archiver or options.package):
        parser.error("name the hosts of a new cluster, as in --hosts db1,db2,db3")
    if options.package and not options.hosts and (given or options.archiver):
        parser.error("--package goes with --hosts, or alone")
    if options.archiver and given not in ([], ["hosts"]):
        parser.error("--archiver goes with --hosts, or alone")
    if (options.maxmemory or options.archive) and not options.hosts:
        parser.error("--maxmemory and --archive go with --hosts")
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
    parser.add_argument("folder", nargs="?", default="makoredis-cluster", type=arguments.directory, help=folder)
    action = parser.add_mutually_exclusive_group().add_argument
    hosts = "create a cluster on these hosts; clients and nodes must reach them by these names or addresses"
    action("--hosts", type=_hosts, metavar="HOST,HOST,HOST", help=hosts)
    action("--add", type=_hosts, metavar="HOST", help="write the folder of a further host")
    action("--remove", type=_host, metavar="HOST", help="take a host out of the profiles and Prometheus's targets")
    action("--renew", action="store_true", help="issue new certificates for all hosts")
    action("--replace-authority", action="store_true", help="issue them from a new authority, and trust both")
    action("--retire-authority", action="store_true", help="stop trusting the previous authority")
    add = parser.add_argument
    add("--package", type=package.package_file, metavar="FILE", help=f"have deploy.sh install {package.HELP}")
    add("--zones", type=_zones, metavar="ZONE,…", help="the zone of each host (default: each host is its own zone)")
    add("--maxmemory", type=_maxmemory, metavar="SIZE", help="the limit for a node's data (default: 1gb)")
    place = f"where the archive is: {arguments.ARCHIVE_FORMS} (default: {contents.ARCHIVE_FOLDER})"
    add("--archive", type=_place, metavar="PLACE", help=place)
    archiver = "the host of the archiver, with or without a node (default: the last host); alone, it moves the archiver"
    add("--archiver", type=_host, metavar="HOST", help=archiver)
    return parser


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
    folder = create(Path(options.folder), Plan(zones, options.maxmemory or "1gb", archiver, archive), options.package)
    own = folder.path / OPERATOR
    ports = f"{DEFAULT_PORT} and {contents.SENTINEL_PORT} (Sentinel) to clients"
    return "\n".join(
        [
            f"wrote {folder.path}, with maxmemory {folder.plan.maxmemory} and an archive in {archive} on {archiver}",
            f"Keep a copy of {own} in a safe place. It has the secrets, and the archive's key.",
            f"Open the ports {ports}, {DEFAULT_PORT} and {DEFAULT_PORT + PEER_PORT_OFFSET} between the hosts, "
            f"and {contents.HTTP_PORT} only to Prometheus.",
            *_bucket_steps(folder),
            "Install and start the cluster, and check it:",
            *_deploy_steps(folder, folder.plan.hosts()),
            f"If `makoctl status` then lists no archive, see `journalctl -u makoredis-archive` on {archiver}.",
            f"Give {own / 'app.profile'} and ca.crt to the application.",
            f"Give {own / 'prometheus.yml'}, targets.json and alerts.yml to Prometheus.",
        ]
    )


def _change(options: argparse.Namespace, zones: dict[str, str]) -> str:
    folder = Folder(Path(options.folder))
    plan, own = folder.plan, folder.path / OPERATOR
    again, targets = f"makoredis init {shlex.quote(str(folder.path))}", f"Give {own / 'targets.json'} to Prometheus."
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
    places = contents.places(plan.zones)
    lines += [f"warning: found no list of hosts in {file}; put {places} there" for file in folder.unlisted]
    return "\n".join(lines)


def _bucket_steps(folder: Folder) -> list[str]:
    file = folder.path / folder.plan.archiver / "archive.env"
    text = f"Put the bucket's credentials into {file}."
    text += "" if (folder.path / PACKAGE).exists() else " That host needs `pip install 'makoredis[archive]'`."
    return [text] if folder.plan.archive.startswith("s3://") else []


def _deploy_steps(folder: Folder, hosts: list[str]) -> list[str]:
    return [f"  {shlex.join([str(folder.path / DEPLOY), *hosts])}", f"  {_makoctl(folder)} health"]


def _makoctl(folder: Folder) -> str:
    return shlex.join(["makoctl", "--profile", str(folder.path / OPERATOR / "admin.profile")])
