"""CLIENT TRACKING, CACHING, GETREDIR, TRACKINGINFO: client side caching."""

from typing import TYPE_CHECKING

from makoredis.base.errors import ClientError, printable
from makoredis.commands.arguments import SYNTAX_ERROR, each_option, int64
from makoredis.server.lookup.routes import session_command
from makoredis.server.sessions.caching import Mode, Tracking
from makoredis.server.sessions.session import Session
from resp.replies import OK, Map, Reply, SetReply

if TYPE_CHECKING:
    from makoredis.server.server import Server

_OPTIONS = {b"REDIRECT": 1, b"PREFIX": 1, b"BCAST": 0, b"OPTIN": 0, b"OPTOUT": 0, b"NOLOOP": 0}


@session_command("CLIENT|TRACKING", "Controls server-assisted client-side caching for the connection.")
def client_tracking(server: "Server", session: Session, mode: bytes, *options: bytes) -> Reply:
    redirect, given, prefixes = _parse(server, options)
    word = mode.lower()
    if word == b"on":
        wanted = Tracking(redirect, _mode(session.tracking, given, prefixes), no_loop=b"NOLOOP" in given)
        _check_prefixes(session.tracking, prefixes)
        if wanted.mode is Mode.BROADCAST:
            wanted.prefixes.update(dict.fromkeys(prefixes or (b"",)))
        server.tracking.enable(session, wanted)
    elif word == b"off":
        server.tracking.disable(session)
    else:
        raise SYNTAX_ERROR
    return OK


def _parse(server: "Server", options: tuple[bytes, ...]) -> tuple[int, set[bytes], list[bytes]]:
    """Returns the client to redirect to, the options that are given, and the prefixes."""
    redirect = 0
    prefixes: list[bytes] = []
    given = set()
    for option, values in each_option(options, _OPTIONS):
        given.add(option)
        if option == b"REDIRECT":
            if redirect:
                raise ClientError("ERR A client can only redirect to a single other client")
            redirect = int64(values[0])
            if redirect not in server.by_id:
                raise ClientError("ERR The client ID you want redirect to does not exist")
        elif option == b"PREFIX":
            prefixes += values
    return redirect, given, prefixes


def _mode(present: Tracking | None, given: set[bytes], prefixes: list[bytes]) -> Mode:
    """Raises: ClientError for options that exclude each other, or what the client has said before."""
    modes = [mode for mode in Mode if mode.value in given] or [Mode.READ]
    is_broadcast = Mode.BROADCAST in modes
    if prefixes and not is_broadcast:
        raise ClientError("ERR PREFIX option requires BCAST mode to be enabled")
    if present is not None and (present.mode is Mode.BROADCAST) != is_broadcast:
        raise ClientError(
            "ERR You can't switch BCAST mode on/off before disabling tracking for this client, and then re-enabling it "
            "with a different mode."
        )
    if is_broadcast and len(modes) > 1:
        raise ClientError("ERR OPTIN and OPTOUT are not compatible with BCAST")
    if len(modes) > 1:
        raise ClientError("ERR You can't specify both OPTIN mode and OPTOUT mode")
    if present is not None and {present.mode, *modes} == {Mode.OPT_IN, Mode.OPT_OUT}:
        raise ClientError(
            "ERR You can't switch OPTIN/OPTOUT mode before disabling tracking for this client, and then re-enabling it "
            "with a different mode."
        )
    return modes[0]


def _check_prefixes(present: Tracking | None, given: list[bytes]) -> None:
    """A client must not be told twice of the same key."""
    existing = [] if present is None else sorted(present.prefixes)
    for at, prefix in enumerate(given):
        for which, others in (("an existing", existing), ("another provided", given[at + 1 :])):
            for other in others:
                if prefix.startswith(other) or other.startswith(prefix):
                    raise ClientError(
                        f"ERR Prefix '{printable(prefix)}' overlaps with {which} prefix '{printable(other)}'. "
                        "Prefixes for a single client must not overlap."
                    )


@session_command("CLIENT|CACHING", "Instructs the server whether to track the keys in the next request.")
def client_caching(server: "Server", session: Session, mode: bytes) -> Reply:
    tracking: Tracking | None = session.tracking
    if tracking is None:
        raise ClientError(
            "ERR CLIENT CACHING can be called only when the client is in tracking mode with OPTIN or OPTOUT mode "
            "enabled"
        )
    tracking.begin_caching(mode)
    return OK


@session_command("CLIENT|GETREDIR", "Returns the client ID to which the connection redirects tracking notifications.")
def client_getredir(server: "Server", session: Session) -> Reply:
    return session.redirect()


@session_command("CLIENT|TRACKINGINFO", "Returns information about the connection's client-side caching.")
def client_trackinginfo(server: "Server", session: Session) -> Reply:
    tracking: Tracking | None = session.tracking
    flags = [b"off"] if tracking is None else _flags(tracking)
    prefixes = [] if tracking is None else sorted(tracking.prefixes)
    return Map([(b"flags", SetReply(flags)), (b"redirect", session.redirect()), (b"prefixes", prefixes)])


def _flags(tracking: Tracking) -> list[bytes]:
    flags = [b"on"] if tracking.mode is Mode.READ else [b"on", tracking.mode.value.lower()]
    if tracking.is_caching and tracking.mode in (Mode.OPT_IN, Mode.OPT_OUT):
        flags.append(b"caching-yes" if tracking.mode is Mode.OPT_IN else b"caching-no")
    if tracking.no_loop:
        flags.append(b"noloop")
    if tracking.is_broken:
        flags.append(b"broken_redirect")
    return flags
