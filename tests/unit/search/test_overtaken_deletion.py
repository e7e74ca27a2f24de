"""A transaction's deletion of a catalog entry that another client has changed meanwhile."""

from random import Random

from makoredis.data.access import Access
from makoredis.data.config import DataConfig
from makoredis.data.effects import DeleteDefinition, PutDefinition
from makoredis.data.keyspace import Keyspace
from makoredis.search.catalog import dictionary, dictionary_entry, encode_dictionary
from makoredis.server.execute.definitions import apply_changes
from makoredis.txn.replica.definition_times import DefinitionTimes


def test_the_deletion_of_a_last_word_is_not_acknowledged_while_the_word_stays():
    access, times, entry = Access(Keyspace(1, DataConfig()), Random(0)), DefinitionTimes(0), dictionary_entry(b"d")
    addition = PutDefinition(entry, encode_dictionary([b"added", b"deleted"]))
    access.apply(addition)
    times.note(addition, 2)
    seen = {entry: encode_dictionary([b"deleted"])}
    apply_changes(access, [DeleteDefinition(entry)], times, 1, seen)
    assert dictionary(access.space.catalog, b"d") == [b"added"]
    access.apply(DeleteDefinition(entry))
    apply_changes(access, [DeleteDefinition(entry)], times, 1, seen)
