"""Tracks a source's search indexes. Its `FT._CREATEIFNX` and the like succeed on any index of the same name."""

from collections.abc import Mapping
from contextlib import suppress
from random import Random

from makoredis.base.errors import ClientError
from makoredis.client.wire import Failed, shown
from makoredis.commands import registry
from makoredis.copying.from_redis.definitions import catalog_of
from makoredis.copying.loader.target import Target
from makoredis.data.access import Access
from makoredis.data.keyspace import Keyspace
from makoredis.search.catalog import definitions, dictionaries, dictionary, encode_dictionary, index_entry
from makoredis.search.rdb.encode import are_same
from resp.parser import Request


class SourceIndexes:
    """These are the definitions that the source has after the writes so far."""

    def __init__(self, catalog: Mapping[bytes, bytes]) -> None:
        self._space = Keyspace(1)
        self._space.catalog.update(catalog)

    def apply(self, write: Request) -> None:
        """Executes a search command on the definitions. If it is invalid, the target refuses it too."""
        command = registry.load().get(write[0].decode("latin-1"))
        if command is not None and not command.row.key_specs and command.row.accepts(len(write)):
            with suppress(ClientError):
                command.handler(Access(self._space, Random(0)), *write[1:])

    def entries(self) -> dict[bytes, bytes]:
        """Returns the catalog's entry of each index, by the index's name."""
        catalog = self._space.catalog
        return {index.name: catalog[index_entry(index.name)] for index in definitions(catalog)}

    def terms(self) -> dict[bytes, bytes]:
        """Returns the encoded terms of each dictionary, by its name."""
        return {name: encode_dictionary(sorted(terms)) for name, terms in dictionaries(self._space.catalog)}

    def check(self, target: Target) -> None:
        """Raises Failed unless the target has each index and dictionary as the source has it. Raises: Refused."""
        catalog = self._space.catalog
        if catalog and target.look(b"MAKO", b"DEFINITIONS") is not None:
            present = target.repeatable(catalog_of)
            for index in definitions(catalog):
                entry = index_entry(index.name)
                if entry not in present or not are_same(entry, catalog[entry], present[entry]):
                    remedy = "give all sources the same definition of it"
                    raise Failed(f"the index {shown(index.name)} is missing or different on the target; {remedy}")
            for name, terms in dictionaries(catalog):
                if {*terms} != {*dictionary(present, name)}:
                    raise Failed(f"the dictionary {shown(name)} differs on the target; give all sources the same terms")
