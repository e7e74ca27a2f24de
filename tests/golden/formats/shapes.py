"""What records with a binary form look like, in one line each: `Name tag, field type, field? type`. `?` says that the
field may be missing, as in what an older version wrote. Enumerations have lines too."""

from collections.abc import Iterable
from typing import Any

from msgspec import NODEFAULT, inspect


def shapes(roots: Iterable[Any]) -> list[str]:
    """All records within some types, by name."""
    found: dict[type, str] = {}
    for root in roots:
        _shape(inspect.type_info(root), found)
    return sorted(found.values())


def _shape(kind: inspect.Type, found: dict[type, str]) -> str:
    """A type in short. Notes the records that are in it."""
    match kind:
        case inspect.StructType():
            return _record(kind, found)
        case inspect.UnionType():
            return "|".join(sorted({_shape(each, found) for each in kind.types}))
        case inspect.EnumType():
            found[kind.cls] = ", ".join([_place(kind.cls), *(f"{each.value} {each.name}" for each in kind.cls)])
            return kind.cls.__qualname__
        case inspect.DictType():
            return f"{{{_shape(kind.key_type, found)}: {_shape(kind.value_type, found)}}}"
        case inspect.TupleType():
            return f"({' '.join(_shape(each, found) for each in kind.item_types)})"
        case inspect.ListType() | inspect.VarTupleType():
            return f"[{_shape(kind.item_type, found)}]"
    return type(kind).__name__.removesuffix("Type").lower()


def _record(kind: inspect.StructType, found: dict[type, str]) -> str:
    if kind.cls not in found:
        name = _place(kind.cls)
        parts = [name if kind.tag is None else f"{name} {kind.tag}"]
        found[kind.cls] = name  # a record may have others of its kind
        for field in kind.fields:
            is_needed = field.default is NODEFAULT and field.default_factory is NODEFAULT
            parts.append(f"{field.name}{'' if is_needed else '?'} {_shape(field.type, found)}")
        found[kind.cls] = ", ".join(parts)
    return kind.cls.__qualname__ if kind.tag is None else "tagged"


def _place(cls: type) -> str:
    return f"{cls.__module__.removeprefix('makoredis.')}.{cls.__qualname__}"


def are_only_longer(before: Iterable[str], now: Iterable[str]) -> bool:
    """Whether all that there was is as it was, but for new fields at the ends of records that may be missing."""
    old_lines, new_lines = {*before}, {*now}
    known = {_name(line): line for line in old_lines - new_lines}  # a row's name may occur twice
    for line in new_lines - old_lines:
        old = known.pop(_name(line), None)
        if old is None:
            if " " in line.partition(", ")[0]:
                return False  # it has a tag, which nobody knows who does not know the record
            continue
        _, *more = line.removeprefix(old).split(", ")
        if not line.startswith(old) or not all("? " in field for field in more):
            return False
    return not known


def _name(line: str) -> str:
    return line.partition(", ")[0].partition(" ")[0]
