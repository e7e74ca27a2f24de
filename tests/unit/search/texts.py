"""Small indexes over texts."""

from makoredis.search.definition import Attribute, Definition, Kind
from makoredis.search.index import Document, SearchIndex


def index_of_texts(
    texts: dict[bytes, str | tuple[str, ...]], definition: Definition | None = None, language: str = "english"
) -> SearchIndex:
    """An index of documents with a text for each attribute; without a definition there is one, `text`."""
    made = definition or Definition(b"idx", attributes=[Attribute(b"text", b"text", Kind.TEXT)])
    values = {key: (each,) if isinstance(each, str) else each for key, each in texts.items()}
    index = SearchIndex(made, lambda key, number: [values[key][number]])
    for key, each in values.items():
        index.put(Document(key, [[text] for text in each], language=language))
    return index
