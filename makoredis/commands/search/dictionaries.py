"""FT.DICTADD, FT.DICTDEL and FT.DICTDUMP: lists of words that FT.SPELLCHECK may use."""

from makoredis.commands.registry import command
from makoredis.data.access import Access
from makoredis.data.effects import DeleteDefinition, PutDefinition
from makoredis.search.catalog import dictionary, dictionary_entry, encode_dictionary
from resp.replies import SetReply


@command("FT.DICTADD", "Adds words to a dictionary.")
def dictadd(access: Access, name: bytes, *words: bytes) -> int:
    known = dictionary(access.space.catalog, name)
    new = {word for word in words if word}.difference(known)
    if new:
        access.apply(PutDefinition(dictionary_entry(name), encode_dictionary(sorted(new.union(known)))))
    return len(new)


@command("FT.DICTDEL", "Removes words from a dictionary.")
def dictdel(access: Access, name: bytes, *words: bytes) -> int:
    known = dictionary(access.space.catalog, name)
    removed = set(words)
    left = [word for word in known if word not in removed]
    if not left and known:
        access.apply(DeleteDefinition(dictionary_entry(name)))
    elif len(left) < len(known):
        access.apply(PutDefinition(dictionary_entry(name), encode_dictionary(left)))
    return len(known) - len(left)


@command("FT.DICTDUMP", "Returns all words of a dictionary.")
def dictdump(access: Access, name: bytes) -> SetReply:
    return SetReply(dictionary(access.space.catalog, name))
