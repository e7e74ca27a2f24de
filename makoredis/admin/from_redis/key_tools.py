"""What `makoredis import`, `export` and `follow` have in common: which server they talk to, and how they end."""

import argparse
import sys
from collections.abc import Callable

from makoredis.admin.common import connection_options
from makoredis.admin.common.client import await_node
from makoredis.admin.common.progress import write_quietly
from makoredis.admin.common.wire import Address, Failed, Refused


def add_server_options(parser: argparse.ArgumentParser) -> None:
    """Adds the options that `address_of` reads."""
    connection_options.add_options(parser, "seconds to wait for a server that restarts (default: fail at once)")
    parser.set_defaults(**connection_options.defaults())


def address_of(options: argparse.Namespace) -> Address:
    """Returns the makoredis server, after waiting for it. Raises: Refused for TLS files that cannot be used."""
    address = connection_options.address_of(options)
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
