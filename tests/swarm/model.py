"""The model is one keyspace, on which the bare command handlers run one after the other.

It has no request path, scripts, log, disk or clock. Where a result may vary, it checks the server's and adopts it.
Its own limits keep it off the servers' shortcuts for small and for large values, so those meet the plain way.
"""

from contextlib import contextmanager
from functools import cache
from random import Random

from makoredis.base.errors import ClientError
from makoredis.commands import keys as key_commands
from makoredis.commands.lua.engine import ScriptEngine
from makoredis.commands.registry import load
from makoredis.commands.table import TABLE
from makoredis.data import sizes
from makoredis.data.access import Access
from makoredis.data.keyspace import Keyspace
from makoredis.data.values import hash as hash_values
from makoredis.data.values import set as set_values
from makoredis.data.values import sorted_set as sorted_set_values
from resp.encode import encode
from resp.replies import Error as ErrorReply
from tests.swarm.contents import CATALOG, DEFINITIONS, LIBRARIES, Contents, family_of, short
from tests.swarm.replies import Error, agrees, differs_in_bytes, new_reader, through_lua

ANY = object()
"""This stands for a reply that was lost, or that may be anything."""
PICKS = {"SRANDMEMBER": b"SISMEMBER", "HRANDFIELD": b"HEXISTS", "ZRANDMEMBER": b"ZSCORE", "VRANDMEMBER": b"VISMEMBER"}
PLAIN_LIMITS = [
    (hash_values, "_SAVED_BYTES_MAX", 0),
    (hash_values, "PACKED_FIELDS_MAX", 0),
    (set_values, "PACKED_MEMBERS_MAX", 0),
    (sorted_set_values, "PACKED_MEMBERS_MAX", 0),
    (key_commands, "_MOVED_FROM", 1 << 40),
    (key_commands, "_SET_MOVED_FROM", 1 << 40),
    (sizes, "LARGE_LENGTH", 1 << 40),
]
"""The compiler inlines most of these, so they take effect only in the sources."""
_handlers = cache(load)


@contextmanager
def _plain_limits():
    before = [getattr(module, name, None) for module, name, _ in PLAIN_LIMITS]
    for module, name, value in PLAIN_LIMITS:
        setattr(module, name, value)
    try:
        yield
    finally:
        for (module, name, _), value in zip(PLAIN_LIMITS, before):
            setattr(module, name, value)


def name_of(words):
    both = b"|".join(words[:2]).decode("latin-1").upper()
    return both if both in TABLE else words[0].decode().upper()


def is_random_write(words):
    return words[0] == b"SPOP" or (words[0] == b"XADD" and words[2] == b"*")


class Model:
    def __init__(self, start_ms, config=None, policy="noeviction", *, has_scripts=True):
        self.start_ms, self.policy = start_ms, policy
        self.space = Keyspace(config=config)
        self.space.scripting = ScriptEngine() if has_scripts else None
        self.families = {}
        """Each has its entries, as in `Contents`. A change replaces these dictionaries, so they can be kept."""
        self.access, self.has_evicted, self.peak_bytes = None, False, 0
        self._last_call = None, b""
        """This has the words and the encoded reply of the last command."""

    def run(self, db, commands):
        """Returns the replies of one transaction."""
        self._begin(db)
        replies = [self._call(words) for words in commands]
        self._end()
        return replies

    def fails(self, db, commands):
        """Returns whether a reply of a transaction would be or contain an error. It changes nothing."""
        access = self._begin(db)
        replies = [self._call(words) for words in commands]
        access.rollback_to(0, 0)
        return "Error(text" in repr(replies)

    def apply(self, db, commands, replies, referee=None, protocol=2, encoded=None, *, is_script=False):
        """Runs a transaction that a server has answered. Returns the first disagreement, and a way to roll back.

        Args:
            encoded: has the bytes of each reply, or None for one whose bytes are not to be compared.
        """
        access, before, complaint = self._begin(db, protocol), (self.families, self.has_evicted), ""
        for words, found, data in zip(commands, replies, encoded or [None] * len(replies), strict=True):
            verdict, self._last_call = referee and protocol == 2 and referee.watch(self, words), (None, b"")
            expected = self._call(words) if found is ANY else self._expected(words, found)
            if verdict:
                verdict(expected)
            if is_script:
                expected = through_lua(expected)
            if found is not ANY and not agrees(name_of(words), expected, found):
                complaint = complaint or f"{short(words)} in db {db} gave {short(found)}, not {short(expected)}"
            called, own = self._last_call
            if data and found is not ANY and called is words and differs_in_bytes(words, expected, found, own, data):
                complaint = complaint or f"{short(words)} in db {db} gave {data[:200]}, not {own[:200]}"
        self._end()
        self.peak_bytes = max(self.peak_bytes, sum(self.space.counts()))

        def roll_back():
            names = self._written_names(access)
            access.rollback_to(0, 0)
            self._note(names)
            for family, found in self.families.items():
                expected = before[0].get(family, {})
                assert found is expected or found == expected or family == DEFINITIONS, (
                    f"a roll back leaves a trace: {short(commands)}: {short(self.differing(expected, found))}"
                )
            self.families, self.has_evicted = before

        return complaint, roll_back

    def may_evict(self, entry):
        is_victim = self.policy.startswith("allkeys") or (self.policy.startswith("volatile") and entry[2] is not None)
        return is_victim and entry[0] != b"definition"

    def differing(self, expected, found):
        """Returns the names in which a family's entries differ, other than by eviction."""
        names = [name for name in expected | found if expected.get(name) != found.get(name)]
        return [name for name in names if name in found or not self.may_evict(expected[name])]

    def adopt(self, contents, families):
        """Takes over what a server has in some families."""
        for family in families:
            mine, theirs = self.families.get(family, {}), contents.families[family]
            for db, key in [name for name in mine | theirs if mine.get(name) != theirs.get(name)]:
                if family == DEFINITIONS:
                    table = {LIBRARIES: self.space.libraries, CATALOG: self.space.catalog}[db]
                    table.pop(key, None)
                    table.update({key: theirs[db, key][1]} if (db, key) in theirs else {})
                    continue
                self.space.databases[db].remove(key)
                if (db, key) in theirs:
                    value, deadline_ms = contents.values[db, key]
                    self.space.databases[db].put(key, value)
                    self.space.databases[db].set_deadline(key, max(0, deadline_ms))
            self.families = self.families | {family: theirs}

    def expire(self, units):
        """Deletes what has a relative deadline within some `RELATIVE_MS`. Returns how many keys have a deadline then,
        and how many hashes have a field with one."""

        def entries():
            return [each for family in self.families.values() for each in family.items() if each[0][0] >= 0]

        for (db, key), (kind, content, deadline) in entries():
            fields = [name for name, _, at in content if at and at <= units] if kind == b"hash" else []
            if deadline and deadline <= units:
                self.run(db, [[b"DEL", key]])
            elif fields:
                self.run(db, [[b"HDEL", key, *fields]])
        left = [entry for _, entry in entries()]
        hashes = [content for kind, content, _ in left if kind == b"hash"]
        return sum(bool(entry[2]) for entry in left), sum(any(field[2] for field in each) for each in hashes)

    def _begin(self, db, protocol=2):
        self.access = Access(self.space, Random(1), db, self.start_ms, protocol)
        return self.access

    def _call(self, words, protocol=2):
        if words[0] == b"SELECT":
            self.access.select(int(words[1]))
            return b"OK"
        name, reader = name_of(words), new_reader()
        self.space.search = self.space.changes = None  # each search builds its index from nothing
        if name == "MAKO|RANGE":
            self.access.build_key_order(1 << 40)  # a server repeats the request until its steps have done this
        try:
            with _plain_limits():
                data = encode(_handlers()[name].handler(self.access, *words[1 + name.count("|") :]), protocol)
        except ClientError as error:
            self._last_call = words, encode(ErrorReply(error.text), protocol)
            return Error(error.text.encode(errors="replace").decode())
        self._last_call = words, data
        reader.feed(data)
        return reader.gets()

    def _expected(self, words, found):
        name, call = name_of(words), self._call
        if name == "EXISTS" and len(words) == 2 and found == 0:
            if self.may_evict((b"", b"", self.access.database.deadline(words[1]) or None)):
                self.has_evicted |= call([b"DEL", words[1]])
        elif not found or isinstance(found, Error):
            pass
        elif name == "FUNCTION|DELETE":  # for cluster clients, it succeeds once on each node
            call([*words])
            return found
        elif name in PICKS and call([PICKS[name], words[1], found]):
            return found
        elif name in ("RANDOMKEY", "SCAN"):
            keys = [found] if name == "RANDOMKEY" else found[1]
            return found if all(call([b"EXISTS", key]) for key in keys if family_of(key)) else "existing keys"
        elif name == "XADD" and is_random_write(words):
            return call([*words[:2], found, *words[3:]])
        elif name == "SPOP" and isinstance(size := call([b"SCARD", words[1]]), int):
            members, count = (found, int(words[2])) if len(words) > 2 else ([found], 1)
            is_right = call([b"SREM", words[1], *members]) == len(members) == min(size, count)
            return found if is_right else f"{count} of its {size} members"
        return call(words, self.access.protocol)

    def _end(self):
        self._note(self._written_names(self.access))

    def _written_names(self, access):
        return dict.fromkeys((each.db, each.key) for each in access.effects)

    def _note(self, names):
        """Updates the entries of some keys."""
        contents = Contents(self.start_ms)
        if any(key is None for _, key in names):
            self.families = {family: {} for family in self.families} | contents.add_space(self.space).families
            return
        changed = {}
        for db, key in names:
            if (family := family_of(key)) is not None:
                if family not in changed:
                    changed[family] = dict(self.families.get(family, {}))
                database = self.space.by_id[db]
                changed[family][db, key] = contents.entry(db, key, database.get(key), database.deadline(key))
                if changed[family][db, key] is None:
                    del changed[family][db, key]
        self.families = self.families | changed
