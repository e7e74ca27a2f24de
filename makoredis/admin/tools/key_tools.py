"""What `makoredis import`, `export` and `follow` have in common: which server they talk to, and how they end."""

import argparse
import sys
from collections.abc import Callable
from contextlib import closing, suppress

from makoredis.admin.options import connection_options
from makoredis.client.info import INFO_SECONDS, info_fields
from makoredis.client.node_client import await_node
from makoredis.client.progress import write_quietly
from makoredis.client.wire import Address, Failed, Refused, Wire, plain
from makoredis.copying.loader.target import as_dict
from resp.replies import Error

_CONSEQUENCE = "clients that choose their key names by CLUSTER INFO, such as JuiceFS, will miss their data"


def add_server_options(parser: argparse.ArgumentParser) -> None:
    """Adds the options that `address_of` reads."""
    connection_options.add_options(parser, "seconds to wait for a server that restarts (default: fail at once)")
    parser.set_defaults(**connection_options.defaults())


def address_of(options: argparse.Namespace, *, is_service: bool = False) -> Address:
    """Returns the makoredis server, after waiting for it. Raises: Refused."""
    address = connection_options.address_of(options, is_service=is_service)
    if options.timeout is not None:
        await_node(address, options.timeout, "makoredis")
    return address


def carry_out(work: Callable[[], str], place: str) -> int:
    """Does something, and prints what it returns, or in one line why it failed. Returns the exit status.

    Args:
        place: what the system's errors are about that name no file.
    """
    try:
        text = work()
    except (Failed, Refused) as error:
        print(f"makoredis: {error}", file=sys.stderr)
        return 1
    except KeyboardInterrupt as interrupt:
        print(f"makoredis: {str(interrupt) or 'interrupted'}", file=sys.stderr)
        return 1
    except OSError as error:
        print(f"makoredis: {error.filename or place}: {error.strerror or error}", file=sys.stderr)
        return 1
    write_quietly(sys.stdout, f"{text}\n")
    return 0


def compare_kinds(source: Address, target: Address) -> None:
    """Warns if a copy's target answers CLUSTER INFO otherwise than its source (docs/adr/0115)."""
    with suppress(Refused):
        if (is_cluster := _is_cluster(source)) is not None:
            compare_kind(source.place, target, is_cluster=is_cluster)


def compare_kind(source: str, target: Address, *, is_cluster: bool) -> None:
    """Compares the target with a source whose kind is known."""
    with suppress(Refused):
        if _is_cluster(target) in (None, is_cluster):
            return
        kinds = "a single server", "a cluster"
        remedy = "use a cluster with `shows-cluster yes`" if is_cluster else "run CONFIG SET shows-cluster except-info"
        difference = f"{source} looks like {kinds[is_cluster]}, and {target.place} like {kinds[not is_cluster]}"
        write_quietly(sys.stderr, f"makoredis: warning: {difference}; {_CONSEQUENCE}; for those, {remedy}\n")


def _is_cluster(address: Address) -> bool | None:
    """Returns None if the server does not say. Raises: Refused.

    A single makoredis would record a CLUSTER INFO, and the user of a standby's source may not send INFO.
    """
    with closing(Wire(address, INFO_SECONDS)) as wire:
        (status,) = wire.ask_all([(b"MAKO", b"STATUS", b"LOCAL")])
        if isinstance(status, Error):
            return {"0": False, "1": True}.get(info_fields(wire.ask(b"INFO")).get("cluster_enabled", ""))
        mode = as_dict(plain(wire.ask(b"HELLO"))).get("mode")
    return bool(mode == "cluster" and as_dict(plain(status)).get("shows_cluster", "yes") == "yes")
