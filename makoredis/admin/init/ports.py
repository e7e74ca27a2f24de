"""Changes the ports that serve an old Redis's clients, in the running nodes, in their files and in the folder.

Every node has to respond before anything changes. The folder changes last, so an interrupted step can be repeated.
"""

import re
from typing import Any

import msgspec

from makoredis.admin.init.folder import Folder
from makoredis.admin.init.remote import Remote
from makoredis.client.wire import Failed, Refused

SSH_SECONDS = 120.0
CLIENTS_SHOWN_MAX = 5


def replace_sentinels(folder: Folder, unit: str, ssh_user: str | None) -> str:
    """Gives the old Sentinels' port to the nodes, one host at a time, so that clients always find a Sentinel."""
    plan, remote = folder.plan, Remote(folder, ssh_user, SSH_SECONDS)
    if (old := plan.sentinels) is None:
        raise Failed(f"{folder.path} knows no Sentinels; `makoredis init --from` has to name one")
    if old.hosts and old.other_masters:
        remedy = f'then empty "other_masters" in {folder.plan_file}'
        raise Failed(
            f"the Sentinels also watch {', '.join(old.other_masters)}; move those to other Sentinels, {remedy}"
        )
    for host in plan.zones:
        if [*_ask(remote, host, "CONFIG GET sentinel-master-name").values()] != [old.master_name]:
            raise Failed(f"the cluster is not the master {old.master_name!r} yet; first finish `makoredis follow`")
    shared = [host for host in plan.zones if host in old.hosts]
    for host in shared:
        remote.ssh(host, "known", unit)
    for host in plan.zones:
        if host in shared:
            remote.ssh(host, "disable", unit)
        try:
            _set(remote, host, old.kind, old.port)
        except Failed as error:
            raise Failed(f"{error}; stop the program that has port {old.port} there, and run this again") from None
    folder.set_ports(msgspec.structs.replace(plan.ports, **{old.kind: old.port}))
    return f"the nodes are the Sentinels of {old.master_name!r} at port {old.port}"


def close_plain(folder: Folder) -> str:
    """Closes the ports without TLS. Their open connections would stay, and hide a client that cannot reconnect."""
    plan, remote = folder.plan, Remote(folder, None, SSH_SECONDS)
    if not plan.ports.port:
        raise Failed("the cluster takes only TLS already")
    clients: set[str] = set()
    for host in plan.zones:
        connections = re.findall(r"(?m)^id=\d+ addr=(\S+):\d+ laddr=\S+:(\d+) ", _ask(remote, host, "CLIENT LIST"))
        clients |= {client for client, port in connections if int(port) in (plan.ports.port, plan.ports.sentinel_port)}
    if clients:
        shown = ", ".join(sorted(clients)[:CLIENTS_SHOWN_MAX])
        raise Failed(f"clients at {shown} are connected without TLS; first give them app.profile and ca.crt")
    for name in ("sentinel_port", "port"):  # no Sentinel port outlasts a port that it names
        for host in plan.zones:
            _set(remote, host, name, 0)
    folder.set_ports(msgspec.structs.replace(plan.ports, port=0, sentinel_port=0))
    return "the cluster takes only TLS now, and so will later hosts"


def _set(remote: Remote, host: str, name: str, port: int) -> None:
    _ask(remote, host, f"CONFIG SET {name.replace('_', '-')} {port}")
    _ask(remote, host, "CONFIG REWRITE")


def _ask(remote: Remote, host: str, command: str) -> Any:
    try:
        return remote.ask(host, *command.encode().split())
    except Refused as error:
        raise Failed(f"`{command}` has failed at {host}: {error}") from None
