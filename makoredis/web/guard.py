"""Refuses API requests that the Redis port could never receive.

A web page can make its visitor's browser send HTTP to any address, with the browser's network position and stored
credentials. And the HTTP port takes clear text for health checks even where the Redis port requires TLS.
"""

from functools import lru_cache
from ipaddress import ip_address
from urllib.parse import urlsplit

from makoredis.server.config.places import Places
from makoredis.web.protocol import HttpError, Request


def check_site(request: Request) -> None:
    """Raises: HttpError for a request that a page of another origin has caused."""
    site, origin = request.headers.get("sec-fetch-site"), request.headers.get("origin")
    is_foreign = origin is not None and origin.partition("://")[2].lower() != request.headers.get("host", "").lower()
    if is_foreign or site not in (None, "none", "same-origin"):
        raise HttpError(403, "cross-site requests are refused")


def check_host(request: Request, own_names: tuple[str, ...]) -> None:
    """For a node without a password. DNS rebinding gives a foreign page this node's address, but not its name.

    Raises: HttpError unless the Host header is an IP address, `localhost` or one of the node's names.
    """
    if not _is_own(request.headers.get("host", "localhost"), own_names):
        advice = "use an IP address, or set announce_host or a password"
        raise HttpError(403, f"this node has no password and does not know the host name; {advice}")


@lru_cache(maxsize=8)
def _is_own(host: str, own_names: tuple[str, ...]) -> bool:
    try:
        name = urlsplit(f"//{host}").hostname or ""
        if not name or name not in ("localhost", *map(str.lower, own_names)):
            ip_address(name)
    except ValueError:
        return False
    return True


def check_tls(places: Places, *, has_tls: bool) -> None:
    """Raises: HttpError for clear text where Redis clients must use TLS."""
    if places.tls_port and not places.port and not has_tls:
        raise HttpError(403, "this node accepts clients only with TLS; use https:// on the same port")
