"""The text of one section of INFO. Few of its fields change between two requests, so it keeps the others' lines."""


class SectionText:
    """Invariant: `_lines[at + 1]` shows `_names[at]` with `_values[at]`."""

    def __init__(self, title: str) -> None:
        self._names: list[str] = []
        self._values: list[object] = []
        self._lines = [f"# {title}\r\n"]

    def of(self, fields: dict[str, object]) -> str:
        """Returns the title and a line for each field."""
        names, values, lines = list(fields), self._values, self._lines
        if names != self._names:
            self._names, values[:], lines[1:] = names, [None] * len(names), [""] * len(names)
        for at, value in enumerate(list(fields.values())):
            if not _is_same(value, values[at]):
                values[at], lines[at + 1] = value, f"{names[at]}:{value!s}\r\n"
        return "".join(lines)


def _is_same(value: object, before: object) -> bool:
    """Returns whether two values certainly look the same. `True` and `1.0` are equal to 1, and do not."""
    kind: object = type(value)
    return (kind is int or kind is str) and (value is before or (kind is type(before) and value == before))
