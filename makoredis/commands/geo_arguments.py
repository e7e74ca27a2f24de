"""What GEOSEARCH, GEORADIUS and their relatives take: where, which shape, and how to answer."""

from dataclasses import dataclass

from makoredis.base.errors import ClientError
from makoredis.commands.arguments import SYNTAX_ERROR, Counts, counted, double, each_option, int64
from makoredis.commands.geohash import LATITUDE_MAX, LONGITUDE_MAX, Polygon, Shape, decode
from makoredis.data.values import SortedSet

_UNITS_M = {b"m": 1.0, b"km": 1000.0, b"ft": 0.3048, b"mi": 1609.34}
_UNSUPPORTED_UNIT = ClientError("ERR unsupported unit provided. please use M, KM, FT, MI")
_RADIUS_NOT_NUMERIC = ClientError("ERR need numeric radius")
_RADIUS_NEGATIVE = ClientError("ERR radius cannot be negative")
_WIDTH_NOT_NUMERIC = ClientError("ERR need numeric width")
_HEIGHT_NOT_NUMERIC = ClientError("ERR need numeric height")
_BOX_NEGATIVE = ClientError("ERR height or width cannot be negative")
_NO_SUCH_MEMBER = ClientError("ERR could not decode requested zset member")
_COUNT_NOT_POSITIVE = ClientError("ERR COUNT must be > 0")
_ANY_WITHOUT_COUNT = ClientError("ERR the ANY argument requires COUNT argument")


class GeoCommand:
    """Which options a command of the family takes."""

    def __init__(self, name: str, is_search: bool = False, takes_store: bool = False) -> None:
        self.name = name
        self.is_search = is_search
        """Centre and shape are options (GEOSEARCH, GEOSEARCHSTORE)."""
        self.takes_store = takes_store
        """STORE and STOREDIST with a key (GEORADIUS, GEORADIUSBYMEMBER)."""


@dataclass(slots=True)
class GeoQuery:
    """A query as it is being parsed. Without a sorted set there may be no centre, but errors are found all the same."""

    value: SortedSet | None
    centre: tuple[float, float] | None = None
    size: tuple[float, float, float] | None = None
    """Half of the width, half of the height (of a circle: the radius), metres in one unit of them."""
    with_distance: bool = False
    with_hash: bool = False
    with_coordinates: bool = False
    is_any: bool = False
    is_descending: bool | None = None
    """None: unsorted."""
    count: int = 0
    """0: all."""
    destination: bytes | None = None
    stores_distance: bool = False
    centre_option: bytes = b""
    """FROMMEMBER or FROMLONLAT, whichever came."""
    shape_option: bytes = b""
    """BYRADIUS, BYBOX or Valkey's BYPOLYGON, whichever came."""
    polygon: Polygon | None = None

    def shape(self) -> Shape:
        """What to search, once everything is parsed and there is a sorted set."""
        if self.polygon is not None:
            return self.polygon
        assert self.centre is not None and self.size is not None
        return Shape(*self.centre, self.shape_option == b"BYBOX", *self.size)


def unit_in_metres(raw: bytes) -> float:
    """Raises: ClientError `ERR unsupported unit provided. …`."""
    unit = _UNITS_M.get(raw.lower())
    if unit is None:
        raise _UNSUPPORTED_UNIT
    return unit


def coordinates(longitude: bytes, latitude: bytes) -> tuple[float, float]:
    """A position. Raises: ClientError that it is no float, or lies outside of the map."""
    east, north = double(longitude), double(latitude)
    if abs(east) > LONGITUDE_MAX or abs(north) > LATITUDE_MAX:
        raise ClientError(f"ERR invalid longitude,latitude pair {east:f},{north:f}")
    return east, north


def centre_of_member(query: GeoQuery, member: bytes) -> None:
    """Takes a member's position as the centre. Raises: ClientError when there is no such member."""
    if query.value is None:
        return
    score = query.value.get(member)
    if score is None:
        raise _NO_SUCH_MEMBER
    query.centre = decode(score)


def radius(query: GeoQuery, raw: bytes, unit: bytes) -> None:
    """Takes a circle as the shape."""
    length = double(raw, _RADIUS_NOT_NUMERIC)
    if length < 0:
        raise _RADIUS_NEGATIVE
    query.size = (length, length, unit_in_metres(unit))


def _box(query: GeoQuery, raw_width: bytes, raw_height: bytes, unit: bytes) -> None:
    width, height = double(raw_width, _WIDTH_NOT_NUMERIC), double(raw_height, _HEIGHT_NOT_NUMERIC)
    if width < 0 or height < 0:
        raise _BOX_NEGATIVE
    query.size = (width / 2, height / 2, unit_in_metres(unit))


def parse_options(query: GeoQuery, command: GeoCommand, options: tuple[bytes, ...]) -> None:
    """Reads the options into the query, in their order, and checks that they go together.

    Raises: ClientError for the first fault.
    """
    counts = _SEARCH_OPTIONS if command.is_search else _RADIUS_OPTIONS if command.takes_store else _OPTIONS
    if command.name == "geosearchstore":
        counts = counts | {b"STOREDIST": 0}
    for option, values in each_option(options, counts):
        if not values:
            _flag(query, option)
        elif option == b"COUNT":
            query.count = int64(values[0])
            if query.count <= 0:
                raise _COUNT_NOT_POSITIVE
        elif option in (b"STORE", b"STOREDIST"):
            query.destination, query.stores_distance = values[0], option == b"STOREDIST"
        elif option == b"BYPOLYGON":
            _polygon(query, values)
        elif option in (b"BYRADIUS", b"BYBOX"):
            _shape(query, option, values)
        else:
            _centre(query, option, values)
    _check(query, command)


def _flag(query: GeoQuery, option: bytes) -> None:
    """Reads an option that stands alone."""
    if option == b"WITHDIST":
        query.with_distance = True
    elif option == b"WITHHASH":
        query.with_hash = True
    elif option == b"WITHCOORD":
        query.with_coordinates = True
    elif option == b"ANY":
        query.is_any = True
    elif option == b"STOREDIST":
        query.stores_distance = True
    else:
        query.is_descending = option == b"DESC"


def _centre(query: GeoQuery, option: bytes, values: tuple[bytes, ...]) -> None:
    if query.polygon is not None or query.centre_option not in (b"", option):
        raise SYNTAX_ERROR
    query.centre_option = option
    if option == b"FROMMEMBER":
        centre_of_member(query, values[0])
    else:
        query.centre = coordinates(values[0], values[1])


def _shape(query: GeoQuery, option: bytes, values: tuple[bytes, ...]) -> None:
    if query.shape_option not in (b"", option):
        raise SYNTAX_ERROR
    query.shape_option = option
    if option == b"BYRADIUS":
        radius(query, values[0], values[1])
    else:
        _box(query, values[0], values[1], values[2])


def _vertex_words(words: tuple[bytes, ...], at: int) -> int:
    """Redis reports a missing first coordinate as a syntax error, and later ones as too few vertices."""
    return _pairs(words, at) if len(words) - at >= 2 else 2


def _polygon(query: GeoQuery, values: tuple[bytes, ...]) -> None:
    """Reads the number of vertices, and their positions."""
    if query.centre_option or query.shape_option not in (b"", b"BYPOLYGON"):
        raise SYNTAX_ERROR
    count = int64(values[0], ClientError("ERR invalid number of vertices"))
    if not 3 <= count <= (len(values) - 1) // 2:
        raise ClientError("ERR GEOSEARCH BYPOLYGON must have at least 3 vertices")
    query.shape_option = b"BYPOLYGON"
    query.polygon = Polygon([coordinates(values[at], values[at + 1]) for at in range(1, len(values), 2)])


_pairs = counted(2)
_OPTIONS: Counts = {b"WITHDIST": 0, b"WITHHASH": 0, b"WITHCOORD": 0, b"ANY": 0, b"ASC": 0, b"DESC": 0, b"COUNT": 1}
_RADIUS_OPTIONS: Counts = _OPTIONS | {b"STORE": 1, b"STOREDIST": 1}
_SEARCH_OPTIONS: Counts = _OPTIONS | {b"FROMMEMBER": 1, b"FROMLONLAT": 2, b"BYRADIUS": 2, b"BYBOX": 3}
_SEARCH_OPTIONS[b"BYPOLYGON"] = _vertex_words


def _check(query: GeoQuery, command: GeoCommand) -> None:
    """Checks what was read for contradictions and gaps."""
    if query.destination is not None and (query.with_distance or query.with_hash or query.with_coordinates):
        who = "GEOSEARCHSTORE" if command.is_search else "STORE option in GEORADIUS"
        raise ClientError(f"ERR {who} is not compatible with WITHDIST, WITHHASH and WITHCOORD options")
    if command.is_search and not query.centre_option and query.polygon is None:
        raise ClientError(f"ERR exactly one of FROMMEMBER or FROMLONLAT can be specified for {command.name}")
    if command.is_search and not query.shape_option:
        raise ClientError(f"ERR exactly one of BYRADIUS and BYBOX can be specified for {command.name}")
    if query.is_any and not query.count:
        raise _ANY_WITHOUT_COUNT
