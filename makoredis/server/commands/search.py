"""FT.CONFIG: the older way to parameters of search, which CONFIG knows as `search-…`."""

from typing import TYPE_CHECKING, Any, Final

from makoredis.base.errors import ClientError, printable
from makoredis.commands.arguments import wrong_arity
from makoredis.commands.search.words import MISSING, NOT_CONVERTIBLE, OUT_OF_BOUNDS
from makoredis.server.config.parameters import PARAMETERS
from makoredis.server.config.search_names import SEARCH_PARAMETERS
from makoredis.server.lookup.routes import session_command
from makoredis.server.sessions.client import Client
from resp.numbers import parse_integer
from resp.replies import Map, Reply, Simple

if TYPE_CHECKING:
    from makoredis.server.server import Server

_UNLIMITED: Final = 2**31
"""So many results are said to be `unlimited`."""


@session_command("FT.CONFIG", "Returns, explains or sets parameters of search.")
def ft_config(server: "Server", session: Client, *words: bytes) -> Reply:
    if len(words) < 2:
        raise wrong_arity("FT.CONFIG")
    action, name, *values = words
    if action.upper() == b"SET":
        return _set(server, name.upper(), values)
    if action.upper() not in (b"GET", b"HELP"):
        return Simple(b"No such configuration action")
    names = [each for each in SEARCH_PARAMETERS if name.upper() in (b"*", each)]
    shown = _explained if action.upper() == b"HELP" else _value
    if session.protocol == 2:
        return [_flat(Simple(each), shown(server, each)) for each in names]
    return Map([(Simple(each), shown(server, each)) for each in names])


def _flat(name: Simple, shown: Reply) -> list[Any]:
    pairs = shown.pairs if isinstance(shown, Map) else []
    return [name, *(each for pair in pairs for each in pair)] if pairs else [name, shown]


def _value(server: "Server", name: bytes) -> bytes:
    value = server.config.table[SEARCH_PARAMETERS[name]]
    is_count = name in (b"MAXSEARCHRESULTS", b"MAXAGGREGATERESULTS")
    return b"unlimited" if is_count and int(value) == _UNLIMITED else value.encode()


def _explained(server: "Server", name: bytes) -> Map:
    text = f"Same as the CONFIG parameter {SEARCH_PARAMETERS[name]}".encode()
    return Map([(Simple(b"Description"), Simple(text)), (Simple(b"Value"), _value(server, name))])


def _set(server: "Server", name: bytes, values: list[bytes]) -> Simple:
    if name not in SEARCH_PARAMETERS:
        raise ClientError("Invalid option")
    if not values:
        raise ClientError(MISSING)
    parameter, value = PARAMETERS[SEARCH_PARAMETERS[name]], values[0]
    if parameter.choices:
        if value.decode(errors="replace").lower() not in parameter.choices:
            raise ClientError(f"Invalid {printable(name)} value")
    else:
        number = parse_integer(value)
        if number is None:
            raise ClientError(NOT_CONVERTIBLE)
        if number == -1 and parameter.high == _UNLIMITED:
            value = b"%d" % _UNLIMITED
        elif not parameter.low <= number <= parameter.high:
            raise ClientError(OUT_OF_BOUNDS)
    server.set_parameters([(parameter.name, value.decode())])
    return Simple(b"OK" if len(values) == 1 else b"EXCESSARGS")
