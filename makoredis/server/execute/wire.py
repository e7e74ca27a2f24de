"""Requests as they travel to a leader. Only a request that leaves its node gets this form."""

from functools import lru_cache
from typing import Final

from makoredis.base.errors import ClientError
from makoredis.base.levels import REPLY_LIMITS
from makoredis.cluster.net.batch_messages import BatchedRequest, RequestOptions, Submit
from makoredis.commands.guards import UNKNOWN_SCRIPT
from makoredis.server.execute.bounds import BY_SHA1
from makoredis.server.lookup.reach import BETWEEN, OPEN, OTHER, SCRIPT
from makoredis.server.lookup.routes import Route
from makoredis.server.scripts.scripting import Scripting
from makoredis.server.sessions.caller import ADMITTED, ALL_RIGHTS, Caller
from makoredis.server.sessions.client_request import ClientRequest
from makoredis.server.sessions.request import ALONE, BATCH, METADATA, WHOLE, Request
from makoredis.server.sessions.steps import NO_COMMANDS
from makoredis.server.users.user import User, user_from

_CHECKED: Final = SCRIPT | OPEN | OTHER
"""Rights are checked while commands of these kinds run, so the caller's permissions travel with them."""
_ALL_PERMISSIONS: Final = ALL_RIGHTS.permissions()
_UNRESTRICTED: Final = Caller(ALL_RIGHTS, 0, False)


def message_of(
    scripting: Scripting, requests: list[Request], shard: int = 0, term: int = 0, after_ts: int = 0, now_ms: int = 0
) -> Submit:
    """The arguments behind `requests` are fields of the message; a request inside an operation needs none.

    The requests must have been checked under this node's present authority version.
    """
    node, scripts, has_functions = scripting.node, dict[bytes, bytes](), False
    sent: list[BatchedRequest] = []
    for each in requests:
        commands, options, caller = each.commands if each.part is None else NO_COMMANDS, None, each.caller_at(0)
        if each.kinds & (SCRIPT | BETWEEN) and each.part is None:
            commands = [_with_script(scripting, scripts, route, argv) for route, argv in zip(each.routes, commands)]
            has_functions = has_functions or calls_functions(each)
        has_rights = each.kinds & _CHECKED != 0 and each.part is None
        has_rights = has_rights and (caller.is_restricted() or _must_state_rights(each.kinds, each.path))
        path = each.path if each.part is None and each.path != METADATA else BATCH  # an operation has no path
        has_options = path != BATCH or len(each.watches) > 0 or caller.no_touch or each.is_recorded
        if has_options or each.switches is not None or each.part is not None or has_rights:
            rules = _permissions_of(caller) if has_rights else ()
            options = RequestOptions(
                each.watches, each.switches, path, caller.no_touch, each.is_recorded, each.part, rules
            )
        address, name = "", b""
        if isinstance(each, ClientRequest) and each.session is not None:
            address, name = each.session.address, each.session.name
        seed = each.seed if each.kinds & SCRIPT else 0
        number, attempt, database, protocol = each.sequence, each.attempt, each.database, each.protocol
        room = each.reply_bytes_max if node.levels.active >= REPLY_LIMITS else 0
        sent.append(
            BatchedRequest(each.id, number, attempt, database, protocol, commands, options, address, name, seed, room)
        )
    # A node without libraries may rely on the leader's only if no call can fall back to running here.
    is_compared = has_functions and (node.is_member() or not node.shards.slots.sole_shard())
    libraries = node.library_digest() if is_compared else None
    authority = node.shards.authority.known if term else 0
    return Submit(shard, term, node.incarnation, after_ts, sent, scripts or None, libraries, now_ms, authority)


def requests_in(scripting: Scripting, message: Submit) -> list[Request]:
    """The inverse of `message_of`. A request has no routes, and is declined, if this node does not know all of its
    commands or its caller, or if it calls functions and the libraries differ."""
    table = scripting.routes
    is_outdated = message.libraries is not None and message.libraries != scripting.node.library_digest()
    is_forwarded = message.incarnation != scripting.node.incarnation
    requests: list[Request] = []
    for sent in message.requests:
        request = Request(sent.session, sent.database, sent.protocol, ADMITTED)
        options, commands = sent.options, sent.commands
        try:
            routes = [table.direct.get(argv[0]) or table.find_admitted(argv) for argv in commands]
        except ClientError:
            routes = []
        request.set_commands(routes, commands)
        if is_outdated and calls_functions(request):
            request.set_commands([], commands)
        caller = _caller_of(request.kinds, options)
        if caller is None:
            request.set_commands([], commands)
        request.receive(sent, message, is_forwarded, caller or ADMITTED)
        requests.append(request)
    return requests


def _permissions_of(caller: Caller) -> tuple[bytes, ...]:
    return caller.user.permissions() if caller.is_restricted() else _ALL_PERMISSIONS


def _must_state_rights(kinds: int, path: int) -> bool:
    """Returns whether a request's caller is unknown unless its permissions are stated.

    Otherwise they are left out only for a user that may do everything, or for commands that read no keys.
    """
    if path == WHOLE:
        return kinds & _CHECKED != 0
    return path == ALONE and kinds & SCRIPT != 0


def _caller_of(kinds: int, options: RequestOptions | None) -> Caller | None:
    """Returns the caller of a request that has arrived; None if that is unknown."""
    implied = _UNRESTRICTED if kinds & _CHECKED else ADMITTED
    if options is None:
        return implied
    if options.permissions:
        return Caller(_user_with(options.permissions), 0, options.no_touch)
    if _must_state_rights(kinds, options.mode):
        return None
    return Caller(implied.user, 0, True) if options.no_touch else implied


def _with_script(scripting: Scripting, texts: dict[bytes, bytes], route: Route, argv: list[bytes]) -> list[bytes]:
    """A command for a leader, whose script cache is not this node's. The text that it names is added to `texts`.

    A script that it brings is known here from now on, as if it had run here.
    """
    scripts = scripting.engine.scripts
    if route.name in BY_SHA1:
        script = scripts.find(argv[1])
        if script is None:  # the leader may still have it, after SCRIPT FLUSH here
            return [argv[0], UNKNOWN_SCRIPT + argv[1], *argv[2:]]
        texts[argv[1]] = script.body
        return argv
    try:
        if route.name.startswith("EVAL"):
            scripts.evaluated(argv[1])
        elif route.name == "SCRIPT|LOAD":
            scripts.load(argv[2])
    except ClientError:
        pass  # the leader says what is wrong with it
    return argv


def calls_functions(request: Request) -> bool:
    return request.kinds & SCRIPT != 0 and any(route.name.startswith("FCALL") for route in request.routes)


@lru_cache(maxsize=256)
def _user_with(permissions: tuple[bytes, ...]) -> User:
    return user_from(b"", list(permissions))
