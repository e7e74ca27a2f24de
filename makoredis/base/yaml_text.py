"""Reads configuration files as editors save them, and YAML without its guesses about types.

YAML 1.1 reads `0123` as 83, `12:30` as 750 and `no` as false before anybody knows what the key is. Here every scalar
stays the text that was typed; `scalars` converts it once the key is known.
"""

import codecs
import re
from typing import Any

import yaml

_WIDE_ENCODINGS = (
    (codecs.BOM_UTF32_LE, "utf-32"),
    (codecs.BOM_UTF32_BE, "utf-32"),
    (codecs.BOM_UTF16_LE, "utf-16"),
    (codecs.BOM_UTF16_BE, "utf-16"),
)
_UNDECODABLE = "\N{REPLACEMENT CHARACTER}"
_NO_BREAK_SPACE = re.compile("^[^#\n]*\N{NO-BREAK SPACE}", re.MULTILINE)
_SWALLOWED = re.compile(r"[ \t]*(&|#[^\s#])")


class Null(str):
    """An unquoted `null`, `~`, or nothing at all: no value, except where any text is one."""

    is_swallowed = False
    """Whether something stands there that YAML takes for a comment or an anchor: `#secret`, `&secret`."""


def as_utf8(data: bytes) -> bytes:
    """A text file without its byte order mark, and converted if that says UTF-16 (as PowerShell writes) or UTF-32."""
    for mark, encoding in _WIDE_ENCODINGS:
        if data.startswith(mark):
            return data.decode(encoding, "replace").encode()
    return data.removeprefix(codecs.BOM_UTF8)


def as_text(data: bytes) -> str:
    """The same as a string with Unix line ends. Bytes of another encoding are replaced: they are harmless in a comment,
    and `parse` refuses them anywhere else."""
    return re.sub(r"\r+\n?", "\n", as_utf8(data).decode("utf-8", "replace"))


class _Loader(yaml.SafeLoader):
    def compose_mapping_node(self, anchor: Any) -> yaml.MappingNode:
        """Refuses a key that stands twice: of two nodes with one name the first would be missing, and nobody be told.

        Raises: MarkedYAMLError.
        """
        mapping = super().compose_mapping_node(anchor)
        seen: set[str] = set()
        for key, _ in mapping.value:
            if isinstance(key, yaml.ScalarNode):
                if key.value in seen:
                    raise yaml.MarkedYAMLError(None, None, f"'{key.value}' appears twice", key.start_mark)
                seen.add(key.value)
        return mapping


def _text(loader: yaml.SafeLoader, node: yaml.ScalarNode) -> str:
    text = loader.construct_scalar(node)
    if _UNDECODABLE in text:
        raise yaml.MarkedYAMLError(None, None, "this is not UTF-8; save the file in that encoding", node.start_mark)
    return text


def _null(loader: yaml.SafeLoader, node: yaml.ScalarNode) -> Null:
    null = Null(node.value)
    null.is_swallowed = _SWALLOWED.match(node.start_mark.buffer or "", node.start_mark.pointer or 0) is not None
    return null


for _kind in ("str", "int", "float", "bool", "timestamp", "value", "merge"):
    _Loader.add_constructor(f"tag:yaml.org,2002:{_kind}", _text)
_Loader.add_constructor("tag:yaml.org,2002:null", _null)


def parse(text: str) -> object:
    """Dictionaries, lists and strings. Raises: ValueError with one line, which does not quote the file's secrets."""
    try:
        documents = [each for each in yaml.load_all(text, _Loader) if not isinstance(each, Null)]
    except yaml.MarkedYAMLError as error:
        raise ValueError(_explained(error, text)) from None
    except yaml.YAMLError as error:
        raise ValueError(f"{str(error).splitlines()[0]}; save the file as plain text in UTF-8") from None
    if len(documents) > 1:
        raise ValueError("there are several YAML documents; remove the '---' between them")
    return documents[0] if documents else Null()


def _explained(error: yaml.MarkedYAMLError, text: str) -> str:
    mark, problem = error.problem_mark, error.problem or ""
    if mark is None:
        return problem
    place = f"at line {mark.line + 1}, column {mark.column + 1}"
    character = text[mark.index : mark.index + 1]
    if character == "\t":
        return f"there is a tab {place}; YAML takes only spaces"
    if character and character in "!*@`%":
        return f"the value {place} begins with '{character}', which has a meaning in YAML; put it in quotes"
    if found := _NO_BREAK_SPACE.search(text):
        line = text.count("\n", 0, found.end()) + 1
        return f"{problem} {place}; line {line} has a no-break space, as text copied from a web page does"
    if error.context and error.context_mark is not None:
        return f"{problem} {place} ({error.context} from line {error.context_mark.line + 1})"
    return f"{problem} {place}"
