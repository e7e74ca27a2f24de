"""The text of one section of INFO. Few of its fields change between two requests, so it keeps the others' lines."""


class SectionText:
    """Invariant: `_lines[at + 1]` shows `_names[at]` with `_values[at]`."""

    def __init__(self, title: str) -> None:
        self._names: list[str] = []
        self._values: list[object] = []
        self._lines = [f"# {title}\r\n"]

    def of(self, fields: dict[str, object]) -> str:
        """Returns the title and a line for each field."""
        names, values, lines = self._names, self._values, self._lines
        if len(fields) != len(names):
            names[:], values[:], lines[1:] = fields, [None] * len(fields), [""] * len(fields)
        for at, (name, value) in enumerate(fields.items()):
            if not (_is_same(value, values[at]) and name == names[at]):
                names[at], values[at], lines[at + 1] = name, value, f"{name}:{value!s}\r\n"
        return "".join(lines)


def _is_same(value: object, before: object) -> bool:
    """Returns whether two values certainly look the same. `True` and `1.0` are equal to 1, and do not."""
    kind: object = type(value)
    return (kind is int or kind is str) and (value is before or (kind is type(before) and value == before))
