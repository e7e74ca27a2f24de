"""Vector sets: the commands on elements and on the whole. `vector_similarity.py` has those that search."""

from functools import partial
from itertools import islice
from typing import Final

from makoredis.base.errors import ClientError
from makoredis.base.record import record
from makoredis.commands.arguments import INT64_MAX, each_option, int64, pick_count, ranged, wrong_arity
from makoredis.commands.module_values import get
from makoredis.commands.publishing import publish
from makoredis.commands.registry import command
from makoredis.commands.vectors.arguments import INVALID_VECTOR, dimension_mismatch, fitted, parse_vector
from makoredis.data.access import Access
from makoredis.data.effects import VectorSetDescribe, VectorSetPut, VectorSetRemove
from makoredis.data.sampling import checked_picks, random_items
from makoredis.data.values.vector_set import (
    LINKS_DEFAULT,
    LINKS_MAX,
    PROJECTION_MAX,
    Quantization,
    VectorForm,
    VectorSet,
)
from resp.replies import NULL_ARRAY, Boolean, Double, Map, Reply, Simple

EFFORT_MAX: Final = 1_000_000
INVALID_EF: Final = ClientError("ERR invalid EF")
_LINKS_MIN: Final = 4
_QUANTIZATIONS = {b"NOQUANT": Quantization.NONE, b"Q8": Quantization.Q8, b"BIN": Quantization.BINARY}
_NAMES = {Quantization.NONE: Simple("f32"), Quantization.Q8: Simple("int8"), Quantization.BINARY: Simple("bin")}
_OPTIONS = {**dict.fromkeys(_QUANTIZATIONS, 0), b"CAS": 0, b"EF": 1, b"M": 1, b"SETATTR": 1}


@record
class _Options:
    """What may follow the element of VADD. `CAS` and `EF` are about Redis's graph and change nothing here."""

    quantization: Quantization
    links: int
    attributes: bytes | None


def _parse_options(words: tuple[bytes, ...]) -> _Options:
    quantization, links, attributes = Quantization.Q8, LINKS_DEFAULT, None
    for option, values in each_option(words, _OPTIONS, lambda _: ClientError("ERR invalid option after element")):
        if option in _QUANTIZATIONS:
            quantization = _QUANTIZATIONS[option]
        elif option == b"EF":
            ranged(values[0], 1, EFFORT_MAX, INVALID_EF)
        elif option == b"M":
            links = ranged(values[0], _LINKS_MIN, LINKS_MAX, ClientError("ERR invalid M"))
        elif option == b"SETATTR":
            attributes = values[0]
    return _Options(quantization, links, attributes)


@command("VADD", "Adds an element to a vector set, or updates its vector.")
def vadd(access: Access, key: bytes, *rest: bytes) -> Reply:
    from makoredis.data.values import vectors  # brings numpy

    dimension = 0
    if rest[0].upper() == b"REDUCE":
        dimension = ranged(rest[1], 1, INT64_MAX, INVALID_VECTOR)
        rest = rest[2:]
    vector, used = parse_vector(rest)
    if dimension > len(vector):
        raise INVALID_VECTOR
    if len(rest) == used:
        raise wrong_arity("VADD")
    element, options = rest[used], _parse_options(rest[used + 1 :])
    value = get(access, key, VectorSet)
    if value is None:
        if dimension * len(vector) > PROJECTION_MAX:
            raise INVALID_VECTOR
        form = VectorForm(
            dimension or len(vector), options.quantization, options.links, len(vector) if dimension else 0
        )
        value = VectorSet(form)
    else:
        _check_form(value.form, options, len(vector), dimension)
    quantized = vectors.quantize(fitted(vector, value), value.form.quantization)
    is_new = element not in value.rows
    access.apply(VectorSetPut(access.database.id, key, value.form, element, quantized))
    publish(access, key, [b"VADD", key, *([b"REDUCE", b"%d" % dimension] if dimension else []), *rest])
    if options.attributes is not None:
        access.apply(VectorSetDescribe(access.database.id, key, element, options.attributes))
    return Boolean(is_new)


def _check_form(form: VectorForm, options: _Options, given: int, dimension: int) -> None:
    """Makes sure that a VADD wants what the vector set has: its options must be repeated."""
    if form.quantization is not options.quantization:
        raise ClientError("ERR asked quantization mismatch with existing vector set")
    if form.links != options.links:
        raise ClientError("ERR asked M value mismatch with existing vector set")
    if form.dimension != (dimension if form.input_dimension else given):
        raise dimension_mismatch(given, form.dimension)
    if dimension and not form.input_dimension:
        raise ClientError("ERR cannot add projection to existing set without projection")


@command("VREM", "Removes an element from a vector set.")
def vrem(access: Access, key: bytes, element: bytes) -> Reply:
    value = get(access, key, VectorSet)
    if value is None or element not in value.rows:
        return Boolean(False)
    access.apply(VectorSetRemove(access.database.id, key, element))
    return Boolean(True)


@command("VSETATTR", "Sets or removes the JSON attributes of an element.")
def vsetattr(access: Access, key: bytes, element: bytes, attributes: bytes) -> Reply:
    value = get(access, key, VectorSet)
    if value is None or element not in value.rows:
        return Boolean(False)
    access.apply(VectorSetDescribe(access.database.id, key, element, attributes))
    return Boolean(True)


@command("VGETATTR", "Returns the JSON attributes of an element.")
def vgetattr(access: Access, key: bytes, element: bytes) -> Reply:
    value = get(access, key, VectorSet)
    return None if value is None else value.attributes.get(element)


@command("VCARD", "Returns the number of elements in a vector set.")
def vcard(access: Access, key: bytes) -> Reply:
    value = get(access, key, VectorSet)
    return 0 if value is None else len(value)


@command("VDIM", "Returns the dimension of the vectors in a vector set.")
def vdim(access: Access, key: bytes) -> Reply:
    value = get(access, key, VectorSet)
    if value is None:
        raise ClientError("ERR key does not exist")
    return value.form.dimension


@command("VISMEMBER", "Returns whether an element is in a vector set.")
def vismember(access: Access, key: bytes, element: bytes) -> Reply:
    value = get(access, key, VectorSet)
    return Boolean(value is not None and element in value.rows)


@command("VEMB", "Returns the vector of an element.")
def vemb(access: Access, key: bytes, element: bytes, *options: bytes) -> Reply:
    if any(option.upper() != b"RAW" for option in options):
        raise ClientError("ERR invalid option")
    value = get(access, key, VectorSet)
    row = None if value is None else value.rows.get(element)
    if value is None or row is None:
        return None
    if not options:
        from makoredis.data.values import vectors  # brings numpy

        return [Double(component) for component in vectors.restored(value, row).tolist()]
    vector, quantization = value.vector(row), value.form.quantization
    reply: list[Reply] = [_NAMES[quantization], vector.quantized, Double(vector.norm)]
    return [*reply, Double(vector.reach)] if quantization is Quantization.Q8 else reply


@command("VINFO", "Returns what is known of a vector set.")
def vinfo(access: Access, key: bytes) -> Reply:
    """Of the graph that Redis would have, it tells how high it would be, and numbers the elements from 1 on."""
    value = get(access, key, VectorSet)
    if value is None:
        return NULL_ARRAY
    facts: dict[str, Reply] = {
        "quant-type": _NAMES[value.form.quantization],
        "hnsw-m": value.form.links,
        "vector-dim": value.form.dimension,
        "projection-input-dim": value.form.input_dimension,
        "size": len(value),
        "max-level": (len(value).bit_length() - 1) // 2,  # each level has a quarter of the elements below
        "attributes-count": len(value.attributes),
        "vset-uid": 0,
        "hnsw-max-node-uid": len(value),
    }
    return Map([(Simple(name), fact) for name, fact in facts.items()])


@command("VRANDMEMBER", "Returns one or more random elements of a vector set.")
def vrandmember(access: Access, key: bytes, *options: bytes) -> Reply:
    if len(options) > 1:
        raise wrong_arity("VRANDMEMBER")
    if options:
        int64(options[0], ClientError("ERR COUNT value is not an integer"))
    count = pick_count(options[0]) if options else 1
    value = get(access, key, VectorSet)
    if value is None or not count:
        return [] if options else None
    names = value.names
    if not options:
        return names[access.rng.randrange(len(names))]
    if count < 0:
        return checked_picks(partial(random_items, access.rng, names), count, access.check_reply)
    return access.rng.sample(names, min(count, len(names)))


@command("VRANGE", "Returns the elements of a vector set in a lexicographical range.")
def vrange(access: Access, key: bytes, first: bytes, last: bytes, *options: bytes) -> Reply:
    if len(options) > 1:
        raise wrong_arity("VRANGE")
    count = int64(options[0], ClientError("ERR invalid COUNT value")) if options else -1
    for end, place in ((first, "start"), (last, "end")):
        if end not in (b"-", b"+") and (end[:1] not in (b"[", b"(") or len(end) == 1):
            raise ClientError(f"ERR invalid {place} range format")
    if first == b"+" or last == b"-":
        raise ClientError("ERR '-' can only be used as first argument, '+' only as second")
    value = get(access, key, VectorSet)
    if value is None:
        return []
    elements = value.rows.irange(
        None if first == b"-" else first[1:],
        None if last == b"+" else last[1:],
        inclusive=(first[:1] != b"(", last[:1] != b"("),
    )
    return list(elements if count < 0 else islice(elements, count))
