"""Where a host is, found beside the loop: a name server that does not answer takes seconds, in which nobody would be
served."""

import errno
import socket
import time
from collections.abc import Callable
from ipaddress import ip_address
from threading import Thread

from makoredis.base.addresses import family_of, locate
from makoredis.base.errors import Fatal
from makoredis.base.uptime import monotonic

OWN_NAME_SECONDS = 120.0
"""How long a start waits for its own name. Cluster DNS caches a negative or outdated answer for 30 s by default."""
RETRY_SECONDS = 0.5


class Lookup:
    """The address behind a host's name. Both fields are empty while it is asked for."""

    __slots__ = ("address", "failure")

    def __init__(self, host: str) -> None:
        self.address = ""
        self.failure = ""
        """Why there is none."""
        if _is_address(host):
            self.address = host
        else:
            Thread(target=self._ask, args=(host,), name="lookup", daemon=True).start()

    def _ask(self, host: str) -> None:
        try:
            self.address = locate(host)
        except OSError as error:
            self.failure = error.strerror or str(error)
        except (ValueError, TypeError) as error:  # it could be nobody's name
            self.failure = str(error)


def wait_for_own_name(host: str, report: Callable[[str], None]) -> None:
    """Blocks until a name to listen on resolves to an address of this machine, for `OWN_NAME_SECONDS` at most.

    The record of a new pod appears some seconds after its process has started, or still has its predecessor's address.
    After the time limit the caller's attempt to listen gives the error. Addresses, wildcards and optional hosts (`-`)
    do not wait.
    """
    if _is_address(host) or ":" in host or host.startswith(("*", "-")):
        return
    deadline = monotonic() + OWN_NAME_SECONDS
    reported = ""
    while (problem := _why_not_own(host)) and monotonic() < deadline:
        if problem != reported:
            report(f"waiting up to {OWN_NAME_SECONDS:.0f} s for this node's name '{host}': {problem}")
            reported = problem
        time.sleep(RETRY_SECONDS)


def _why_not_own(host: str) -> str:
    """What may pass that keeps this process from listening on a name; empty if there is nothing."""
    try:
        address = locate(host)
        with socket.socket(family_of(address)) as probe:
            probe.bind((address, 0))
    except socket.gaierror as error:
        return error.strerror or str(error)
    except OSError as error:
        return f"{address} is not an address of this machine" if error.errno == errno.EADDRNOTAVAIL else ""
    except ValueError as error:
        raise Fatal(f"'{host}' is not a host name: {error}") from None
    return ""


def _is_address(host: str) -> bool:
    try:
        ip_address(host)
    except ValueError:
        return False
    return True
