"""Which connections are taken."""

import resource
from collections.abc import Callable

from makoredis.server.acl.control import AccessControl
from makoredis.server.config.config import Config
from makoredis.server.stats.counters import Stats

OTHER_FILES = 512
"""Open files beside clients' connections: the store's, peers', and some to spare."""

PROTECTED_MODE_TEXT = (
    b"-DENIED Redis is running in protected mode because protected mode is enabled and no password is set for the "
    b"default user. In this mode connections are only accepted from the loopback interface. If you want to connect "
    b"from external computers to Redis you may adopt one of the following solutions: 1) Just disable protected mode "
    b"sending the command 'CONFIG SET protected-mode no' from the loopback interface by connecting to Redis from the "
    b"same host the server is running, however MAKE SURE Redis is not publicly accessible from internet if you do so. "
    b"Use CONFIG REWRITE to make this change permanent. 2) Alternatively you can just disable the protected mode by "
    b"editing the Redis configuration file, and setting the protected mode option to 'no', and then restarting the "
    b"server. 3) If you started the server manually just for testing, restart it with the '--protected-mode no' "
    b"option. 4) Setup a an authentication password for the default user. NOTE: You only need to do one of the above "
    b"things in order for the server to start accepting connections from the outside.\r\n"
)


def room_for_clients(wanted: int, *, may_raise_limit: bool = True) -> int:
    """Has the system allow as many open files as so many clients take. Returns how many there may be.

    Without files to spare the store could not go on, and the node would end.
    """
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    files = wanted + OTHER_FILES
    if soft == resource.RLIM_INFINITY or soft >= files:
        return wanted
    allowed = soft
    if may_raise_limit:
        allowed = files if hard == resource.RLIM_INFINITY else min(files, hard)
        resource.setrlimit(resource.RLIMIT_NOFILE, (allowed, hard))
    return min(wanted, max(1, allowed - min(OTHER_FILES, allowed // 2)))  # where there are few files, half of them


def refuse_connection(
    config: Config, stats: Stats, acl: AccessControl, is_local: Callable[[], bool], connected: int
) -> bytes | None:
    """The error for a connection that is not taken, None if it is.

    Args:
        is_local: returns whether it comes from this machine, which may take a system call.
        connected: how many clients there are already.
    """
    if connected >= config.maxclients:
        stats.rejected_connections += 1
        return b"-ERR max number of clients reached\r\n"
    if config.is_protected_mode and not acl.has_passwords() and not is_local():
        stats.rejected_connections += 1
        return PROTECTED_MODE_TEXT
    return None
