"""FT.SYNUPDATE and FT.SYNDUMP: words of an index that stand for each other."""

from makoredis.base.record import changed
from makoredis.commands.registry import command
from makoredis.commands.search.catalog import definition_of, put_definition
from makoredis.data.access import Access
from makoredis.search.words import lower_case
from resp.replies import OK, Map, Simple


@command("FT.SYNUPDATE", "Adds words to a group of synonyms of an index.")
def synupdate(access: Access, name: bytes, group: bytes, *words: bytes) -> Simple:
    definition = definition_of(access, name)
    if words[0].upper() == b"SKIPINITIALSCAN":  # an index is always that of its definition
        words = words[1:]
    groups = dict(definition.synonyms)
    new = [lower_case(word.decode(errors="surrogateescape")).encode(errors="surrogateescape") for word in words]
    groups[group] = list(dict.fromkeys([*groups.get(group, ()), *new]))
    if new:
        put_definition(access, changed(definition, synonyms=list(groups.items())))
    return OK


@command("FT.SYNDUMP", "Returns the words of an index that have synonyms, each with its groups.")
def syndump(access: Access, name: bytes) -> Map:
    groups: dict[bytes, list[bytes]] = {}
    for group, words in definition_of(access, name).synonyms:
        for word in words:
            groups.setdefault(word, []).append(group)
    return Map(list(groups.items()))
