"""What `makoredis import`, `export` and `follow` have in common: which server they talk to, and how they end."""

import argparse
import os
import sys
from collections.abc import Callable

from makoredis.admin.common import arguments
from makoredis.admin.common.tls_options import add_options, tls_of
from makoredis.admin.common.wire import Address, Failed, Refused


def add_server_options(parser: argparse.ArgumentParser) -> None:
    """For `address_of`."""
    of_server = "of the makoredis server (default: %(default)s)"
    parser.add_argument("--host", type=arguments.host, default="127.0.0.1", help=f"host {of_server}")
    parser.add_argument("--port", type=arguments.port, default=6380, help=f"port {of_server}")
    arguments.add_socket_option(parser)
    parser.add_argument("--user", default="default", help="ACL user name (default: the user `default`)")
    secret = os.environ.get("MAKOREDIS_PASSWORD", "")
    parser.add_argument("--password", default=secret, help="password (default: $MAKOREDIS_PASSWORD)")
    add_options(parser)


def address_of(options: argparse.Namespace) -> Address:
    """The running makoredis. Raises: Refused for files of TLS that cannot be used."""
    return Address(*arguments.server_of(options), options.user, options.password, tls_of(options))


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
    print(text)
    return 0
