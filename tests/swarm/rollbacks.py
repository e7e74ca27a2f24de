"""Rolls a keyspace back over several transactions, between which keys rest, wake, go cold or are paged out.

Servers seldom have all of that within one pending write, and `twins` rolls back single commands on awake keys.
The commands come from the random test's grammar, so a new command or effect is covered from its first day.
"""

import gc
from contextlib import ExitStack
from random import Random
from types import BuiltinFunctionType, FunctionType, ModuleType

from makoredis.base.errors import ClientError
from makoredis.base.record import Wire, wire_encode
from makoredis.commands.lua.engine import ScriptEngine
from makoredis.commands.registry import load
from makoredis.data import effects, paging, parts, staging
from makoredis.data.access import Access
from makoredis.data.cold import marker_for, restore_form
from makoredis.data.config import DataConfig
from makoredis.data.digest import key_terms, total
from makoredis.data.encoding import decode_value, encode_value
from makoredis.data.encoding_stream import decode_items
from makoredis.data.keyspace import Cold, Database, Keyspace
from makoredis.data.slot_table import POSITION_MAX, SLOT_TABLE_DB, SlotTable
from makoredis.data.values import Hash, List, Stream
from makoredis.data.values.page import Page
from makoredis.data.values.stream_group import Pending
from tests.recount import check_counts
from tests.sim.consensus.network import Clock
from tests.swarm.commands import SECTIONS, TYPED, Commands
from tests.swarm.contents import ABSOLUTE_MS
from tests.swarm.limits import set_limit
from tests.swarm.model import name_of
from tests.swarm.plan import Plan
from tests.swarm.small_sizes import lower_sizes

HANDLERS = load()
NOW_MS = ABSOLUTE_MS * 2 // 3
ON_ANY_KEY = ("renames", "renames", "renames", "deletions", "deadlines", "dumps")
RARE = ("flushes", "swaps", "libraries", "search")


class Disk:
    """Keeps cold values as bytes, so each comes back as a new object."""

    def __init__(self):
        self.rows = {}

    def drop(self, database, key):
        value = database.stored(key)
        like = None if isinstance(value, Cold) else marker_for(value, is_eager=True)
        if like is not None:
            marker = Cold(like.kind, like.form, like.size, like.memory_bytes)
            self.rows[marker] = encode_value(value)
            database.cold = self
            database.put_cold(key, marker)

    def load(self, key, marker):
        value = decode_value(self.rows[marker])
        restore_form(value, marker)
        return value

    scan = load


class Content:
    """Does the same for one page of a list or stream."""

    number = 0

    def __init__(self, part, is_stream):
        self.part, self.is_stream = part, is_stream

    def read(self):
        return decode_items(self.part, is_stream=self.is_stream)

    take = read

    def encoded(self):
        return self.part

    def release(self, value):
        pass

    def copy_bytes_max(self):
        return float("inf")


def page_out(database, key):
    if isinstance(database.stored(key), List | Stream):
        value = database.get(key)
        database.will_page(key)
        paging.page_out(value, lambda part: Content(part, isinstance(value, Stream)), paging.TINY)


def rest(database, config):
    database.begin_packing()
    while database.offer_more(100):
        continue
    for is_fresh in (True, False):
        database.rest(database.size, NOW_MS, is_fresh, config)
    while database.resting.tend():  # the dictionary changes while undos hold records
        continue


def copy_of(space):
    """Returns all that replicas have to agree on."""
    found = {"numbers": space.numbers(), "libraries": dict(space.libraries), "catalog": dict(space.catalog)}
    found["slots"] = space.slot_table.encode()
    for database in space.used():
        for key in database.all_keys():
            value = database.scan(key)
            order = value.names() if isinstance(value, Hash) and len(value) <= 128 else None
            found[database.id, key] = total(key_terms(space, database.id, key)), database.deadline(key), order
    staged = space.database(SLOT_TABLE_DB)
    return found | {key: encode_value(staged.get(key)) for key in staged.all_keys()}


def changeable_objects(roots):
    """Returns, by id, the objects that can be reached from some others and that a command can change."""
    found, waiting = {}, list(roots)
    skipped = (bytes, str, int, float, type(None), type, ModuleType, FunctionType, Cold, Page, Pending, DataConfig)
    while waiting:
        each = waiting.pop()
        if isinstance(each, Database):
            waiting += awake_values(each)
        elif isinstance(each, BuiltinFunctionType):
            waiting.append(each.__self__)
        elif id(each) not in found and not isinstance(each, skipped):
            found[id(each)] = each
            waiting += gc.get_referents(each)
    return {at: each for at, each in found.items() if not is_constant(each)}


def is_constant(each):
    """Lists of byte strings are a list's blocks, which never change. Lists of names only grow (`Document.order_of`)."""
    if type(each) is list:
        return {type(item) for item in each} in ({bytes}, {str}, set())
    return type(each) in (tuple, frozenset, object) or isinstance(each, Wire)


def awake_values(database):
    return [value for number in database.used_slots() for value in database.part_at(number, 0, 2**32 - 1)[0].values()]


class Run:
    """One keyspace, with the copy and the number of undos before each transaction that can still be rolled back."""

    def __init__(self, seed, section):
        self.rng, self.disk = Random(seed), Disk()
        self.space = Keyspace(4, DataConfig())
        self.space.scripting, self.space.slot_table = ScriptEngine(), SlotTable.divided(1)
        self.access = Access(self.space, self.rng, 0, NOW_MS)
        rows = dict.fromkeys([section, "tags"], True)
        rows |= {name: True for name in ("several-databases", "long-values") if self.rng.random() < 0.3}
        self.commands = Commands(Plan(seed, "sim", rows))
        self.creators, self.lines = self.commands.focus_on_few_keys(section)
        self.commands.name_count, self.commands.lengths = 2, [(0, 44), (63, 400)]
        self.points, self.seen = [], set()

    def call(self, words):
        name, access = name_of(words), self.access
        counts = len(access.effects), len(access.undo)
        access.notes_absent = HANDLERS[name].row.is_write
        self.space.search = self.space.changes = None
        try:
            HANDLERS[name].handler(access, *words[1 + name.count("|") :])
        except ClientError:
            access.rollback_to(*counts)

    def command(self):
        rng, draw = self.rng, self.rng.random()
        other = SECTIONS[rng.choice(RARE if draw > 0.98 else ON_ANY_KEY)]
        line = rng.choice(self.creators if draw < 0.3 else self.lines if draw < 0.8 else other)
        self.call(self.commands.expand(line.removeprefix("+ "), 1))

    def migrate(self):
        """Brings a list or a stream here as a slot migration does, in place of one of the keys."""
        key, name, id = self.commands.expand("DEL <key>", 1)[1], b"staged", (1).to_bytes(16)
        if self.rng.random() < 0.5:
            steps = [effects.StageValue(name, encode_value(List()))]
            steps.append(effects.StageElements(name, 0, 0, parts.of_elements([b"a", b"b", b"c"])))
        else:
            steps = [effects.StageValue(name, encode_value(Stream()))]
            added = wire_encode([effects.StreamAdd(0, key, id, [b"f", b"v"])])
            steps += [effects.StageGroups(name, steps[0].encoded), effects.StageElements(name, 0, 0, b"+" + added)]
        table = [effects.AssignSlots(0, POSITION_MAX, 1), effects.PutSlotTable(self.space.slot_table.encode())]
        arrival = [effects.MoveValue(0, key, SLOT_TABLE_DB, name), effects.SetDeadline(0, key, 0)]
        for some in (steps, [*table, *arrival, *staging.dropped(name)]):
            self.begin()
            for effect in some:
                self.access.apply(effect)

    def expire(self):
        """Gives some keys a deadline that has passed, and deletes those that rest as the server's job does."""
        access = self.access
        self.begin()
        for key in access.database.all_keys():
            if self.rng.random() < 0.5:
                access.apply(effects.SetDeadline(access.database.id, key, NOW_MS - self.rng.randrange(3)))
        self.disturb()
        self.begin(access.number)
        while keys := access.database.due_in_page(NOW_MS):
            access.expire_page(keys)

    def begin(self, number=None):
        self.points.append((len(self.access.effects), len(self.access.undo), copy_of(self.space)))
        self.access.select(self.rng.choice(self.commands.databases) if number is None else number)

    def disturb(self):
        """Replaces the objects of some values in every way that needs no effect."""
        rng = self.rng
        for database in self.space.used():
            if rng.random() < 0.4:
                rest(database, self.space.config)
                database.resting.takes_new = rng.random() < 0.5
            for key in sorted(database.all_keys()):
                action = rng.choices([None, Database.get, self.disk.drop, page_out], [12, 3, 3, 1])[0]
                if action is not None:
                    action(database, key)

    def check_sharing(self):
        held = changeable_objects(self.access.undo)
        live = changeable_objects([*self.space.used(), self.space.database(SLOT_TABLE_DB)])
        shared = [held[at] for at in held.keys() & live.keys()]
        assert not shared, f"an undo and a key share {shared} after {self.access.effects[-3:]}"

    def roll_back(self):
        point = self.rng.randrange(len(self.points))
        while len(self.points) > point:
            effect_count, undo_count, before = self.points.pop()
            undone = self.access.effects[effect_count:]
            self.seen.update(map(type, undone))
            self.access.rollback_to(effect_count, undo_count)
            if len(self.points) == point or self.rng.random() < 0.3:
                assert copy_of(self.space) == before, undone
                self.disturb()
        check_counts(self.space)

    def step(self):
        if self.rng.random() < 0.05:
            self.rng.choice((self.migrate, self.expire))()
        else:
            self.begin()
            for _ in range(self.rng.choice((1, 1, 3))):
                self.command()
        self.check_sharing()
        self.disturb()
        if self.rng.random() < 0.15:
            self.roll_back()
        if len(self.points) > 8:  # these transactions are final
            self.points, self.access = [], Access(self.space, self.rng, 0, NOW_MS)


def run_seed(seed, section):
    with ExitStack() as stack:
        if seed % 2:
            lower_sizes(stack, Random(seed))
        set_limit(stack, "commands.keys._MOVED_FROM", (0, 0, 256)[seed % 3])
        set_limit(stack, "paging.SHARED_BYTES_MIN", 0)
        set_limit(stack, "compression.SAMPLE_COUNT", 12)
        run = Run(seed, section)
        for _ in range(120):
            run.step()
    return run.seen


class Rollbacks:
    """One seed of `make sim`. The number of shards means nothing to it."""

    def __init__(self, seed, shards=None):
        self.seed, self.clock = seed, Clock()

    def story(self):
        return "rollbacks of every type"

    def run(self):
        for section in TYPED:
            run_seed(self.seed, section)
