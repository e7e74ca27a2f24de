"""Chooses the node at which a tool begins, if it knows several.

A *service* is a tool that runs until it is stopped. It remembers the members in a file, so it can restart while all
the addresses that it was given are dead. A remembered address counts only while it has a node of the same cluster.
"""

import hashlib
import os
import sys
from contextlib import closing, suppress
from dataclasses import replace
from pathlib import Path

import msgspec

from makoredis.base import console
from makoredis.client.cluster import DENIALS, LIST_SECONDS, Members, local_status, retried
from makoredis.client.wire import Address, Refused, Wire, code_of, error_text
from resp.replies import Error


def first_responding(addresses: list[Address]) -> Address:
    """Returns the first address with a server that has loaded its data, or else the best one to wait for."""
    loading = []
    for address in addresses if len(addresses) > 1 else ():
        with suppress(Refused), closing(Wire(replace(address, user="default", password=""), LIST_SECONDS)) as wire:
            (reply,) = wire.ask_all([(b"PING",)])
            if not (isinstance(reply, Error) and code_of(error_text(reply)) == "LOADING"):
                return address
            loading.append(address)
    return (loading or addresses)[0]


def first_member(addresses: list[Address], seconds: float | None) -> Address:
    """Waits for a member at a given address, or at a remembered one, and logs each new cause of the wait.

    The result has the file in which `member_addresses` notes the members. Without `seconds`, it tries each address
    once, and leaves any waiting to the tool.

    Raises: Refused when the time is over.
    """
    file = _members_file(addresses)
    given = {each.place: replace(each, members_file=file) for each in addresses}
    first, known, cluster_id = given[addresses[0].place], dict(given), ""
    with suppress(OSError, ValueError):
        members = msgspec.json.decode(file.read_bytes(), type=Members)
        cluster_id = members.cluster_id
        known |= {place: first.at(place) for place in members.places}
    if len(known) == 1:
        return first
    last_reason = ""

    def attempt() -> Address:
        reasons = []
        for place, address in known.items():
            if not (reason := _objection(address, None if place in given else cluster_id)):
                return address
            reasons.append(reason if place in reason else f"{place}: {reason}")
        raise Refused("; ".join(reasons))

    def report(reason: str) -> None:
        nonlocal last_reason
        if reason != last_reason:
            print(console.line("warning", f"{reason}; retrying"), file=sys.stderr, flush=True)
        last_reason = reason

    if seconds is not None:
        return retried(attempt, seconds, on_retry=report)
    with suppress(Refused):
        return attempt()
    return first


def _objection(address: Address, cluster_id: str | None) -> str:
    """Returns why a service cannot begin at an address. A given address has no `cluster_id` to match."""
    try:
        status = local_status(address)
    except Refused as error:
        return "" if cluster_id is None and error.code in DENIALS else str(error)  # the tool explains a denial
    if cluster_id not in (None, status.get("cluster_id")):
        return "it belongs to another cluster now"
    is_member = any(node["id"] == status["answered_by"] for node in status["nodes"])
    return "" if is_member else "it is not a member of a cluster"


def _members_file(addresses: list[Address]) -> Path:
    """The folder is systemd's for the service, or else the user's. The name follows from the given addresses."""
    home = os.environ.get("XDG_STATE_HOME") or os.path.expanduser("~/.local/state")
    folder = Path(os.environ.get("STATE_DIRECTORY", "").partition(":")[0] or Path(home, "makoredis"))
    digest = hashlib.sha256(os.fsencode(",".join(sorted(each.place for each in addresses))))
    return folder / f"members-{digest.hexdigest()[:16]}.json"
