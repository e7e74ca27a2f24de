"""Whatever a command accepts can be logged, stored, loaded and restored. EXTREME_SEEDS is the number of seeds."""

import os
from io import BytesIO
from random import Random

import pytest

from makoredis.base.errors import ClientError
from makoredis.base.record import wire_encode
from makoredis.commands.registry import load
from makoredis.commands.table import TABLE
from makoredis.data import digest
from makoredis.data.access import Access
from makoredis.data.config import DataConfig
from makoredis.data.effects import decode_effects
from makoredis.data.encoding import decode_value, encode_value
from makoredis.data.keyspace import Keyspace
from makoredis.data.rdb.payload import dump, restore
from makoredis.data.rdb_io.module import ModuleReader, ModuleWriter
from makoredis.data.rdb_io.reader import Reader
from makoredis.data.rdb_io.writer import Writer
from makoredis.data.values import Stream
from makoredis.search.catalog import definitions
from makoredis.search.rdb.decode import read_section
from makoredis.search.rdb.encode import sections
from tests import extremes

SEEDS = range(int(os.environ.get("EXTREME_SEEDS", "12")))
COMMANDS = load()
NOW_MS = 1_800_000_000_000
NOT_OF_CLIENTS = {
    "MIGRATE", "RESTORE-ASKING", "SFLUSH", "MAKO|ONCE", "MAKO.ONCE", "MAKO|DEFINE", "MAKO|CLEAR", "MAKO.LOAD",
}  # fmt: skip
"""These wrap, or do the same as, commands that have templates."""


def execute(space, words):
    """Returns the effects, as a follower gets them."""
    name, access = words[0].decode(), Access(space, Random(1), now_ms=NOW_MS)
    name, arguments = (name, words[1:]) if name in COMMANDS else (f"{name}|{words[1].decode()}", words[2:])
    try:
        if COMMANDS[name].row.accepts(len(words)):
            COMMANDS[name].handler(access, *arguments)
    except ClientError:
        pass
    return wire_encode(access.effects)


def names(space):
    return [(database, key) for database in space.by_id if database.size for key in list(database.keys())]


def digests(space):
    return {(each.id, key): digest.total(digest.key_terms(space, each.id, key)) for each, key in names(space)}


def reload(space, convert):
    for database, key in names(space):
        deadline = database.deadline(key)
        database.put(key, convert(database.get(key)))
        database.set_deadline(key, deadline)


def dumped_and_restored(value):
    """A stream's payload lacks when a consumer was last active, as in Redis 7.0, and has no count above 2**63 - 1."""
    payload = dump(value, DataConfig())
    if not isinstance(value, Stream):
        return restore(payload)
    assert dump(restore(payload), DataConfig()) == payload
    return value


def load_definitions(space):
    """A start builds each index, and a save writes them all for Redis."""
    space.search = space.changes = None
    for definition in definitions(space.catalog):
        execute(space, [b"FT.SEARCH", definition.name, b"*"])
    for section in sections(space.catalog):
        section.write(ModuleWriter(writer := Writer()))
        read_section(section.name, section.version, ModuleReader(Reader(BytesIO(), bytes(writer.out))))


def check(runs):
    """One follower applies the log. The others are also stored and loaded, or dumped and restored, after each run."""
    leader, follower, loaded, restored = (Keyspace(2) for _ in range(4))
    for run in runs:
        try:
            for effects in [execute(leader, words) for words in run]:
                for space in (follower, loaded, restored):
                    for effect in decode_effects(effects):
                        effect.apply(space)
            reload(loaded, lambda value: decode_value(encode_value(value)))
            reload(restored, dumped_and_restored)
            load_definitions(loaded)
            assert [digests(space) for space in (follower, loaded, restored)] == [digests(leader)] * 3
            assert all(-(2**63) <= each.deadline(key) < 2**63 for each, key in names(leader))
        except Exception as error:
            error.add_note(f"after {len(run)} times {[word[:40] for word in run[0]]}")
            raise
    return leader


@pytest.mark.parametrize("weight", [b"inf", b"-inf"])
def test_an_index_with_an_infinite_weight_is_built(weight):
    assert check([[[b"FT.CREATE", b"i", b"SCHEMA", b"t", b"TEXT", b"WEIGHT", weight]]]).catalog


def test_replicas_agree_on_a_compaction_of_timestamps_that_are_no_doubles():
    lines = ["TS.CREATE a", "TS.CREATE b", "TS.CREATERULE a b AGGREGATION twa 1000000000"]
    lines += [f"TS.ADD a {1_800_000_000_000_000_001 + 600_000_000 * step} {step}" for step in range(4)]
    assert len(check([line.encode().split()] for line in lines).by_id[0].get(b"b").timestamps) == 1


def test_every_write_command_has_a_template():
    assert {name for name, row in TABLE.items() if row.is_write} - extremes.command_names() == NOT_OF_CLIENTS


@pytest.mark.parametrize("family", extremes.FAMILIES)
def test_what_is_accepted_survives(family):
    for seed in SEEDS:
        try:
            check(extremes.program(family, seed))
        except Exception as error:
            error.add_note(f"seed {seed}")
            raise
