"""What records with a binary form look like, in one line each: `Name tag, field type, field? type`. `?` says that the
field may be missing, as in what an older version wrote. Enumerations have lines too."""

from collections.abc import Iterable, Mapping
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
        case inspect.StructType() | inspect.DataclassType():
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


def _record(kind: inspect.StructType | inspect.DataclassType, found: dict[type, str]) -> str:
    tag = getattr(kind, "tag", None)
    if kind.cls not in found:
        name = _place(kind.cls)
        parts = [name if tag is None else f"{name} {tag}"]
        found[kind.cls] = name  # a record may have others of its kind
        for field in kind.fields:
            is_needed = field.default is NODEFAULT and field.default_factory is NODEFAULT
            parts.append(f"{field.name}{'' if is_needed else '?'} {_shape(field.type, found)}")
        found[kind.cls] = ", ".join(parts)
    return kind.cls.__qualname__ if tag is None else "tagged"


def _place(cls: type) -> str:
    return f"{cls.__module__.removeprefix('makoredis.')}.{cls.__qualname__}"


def by_name(lines: Iterable[str]) -> dict[str, str]:
    """Lines by their first word."""
    found: dict[str, str] = {}
    for line in lines:
        name = line.partition(", ")[0].partition(" ")[0]
        assert found.setdefault(name, line) == line, f"{name} has two forms"
    return found


def broken_forms(before: Mapping[str, str], now: Mapping[str, str]) -> list[str]:
    """The lines that are gone, or have changed otherwise than by optional fields or values at their end."""

    def is_kept(old: list[str], new: list[str]) -> bool:
        return new[: len(old)] == old and all("? " in part or part[0].isdigit() for part in new[len(old) :])

    return [line for name, line in before.items() if not is_kept(line.split(", "), now.get(name, "").split(", "))]
