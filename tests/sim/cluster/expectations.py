"""The model of `conversations`: a few databases, and what each connection has watched, cached and subscribed to."""

from collections import Counter, deque
from dataclasses import dataclass, field
from fnmatch import fnmatchcase
from hashlib import sha1
from typing import Any

DATABASES = 3
READS = ("GET", "MGET", "EXISTS")
TRANSIENT = ("NOSCRIPT", "ERR ACL")
"""These errors roll back a block with MAKO ONCE."""
LOW_LIMIT, USUAL_LIMIT, FAR_BIT = str(1 << 20), str(512 << 20), str(9 << 20)
"""These are two values of `proto-max-bulk-len`, and an offset that only the second allows."""


def digest_of(script: str) -> str:
    return sha1(script.encode()).hexdigest()


class Refusal(str):
    """Stands for an error that begins with this text."""


@dataclass(eq=False)
class Party:
    """What one connection may expect."""

    db: int = 0
    watched: set[tuple[int, str]] = field(default_factory=set)
    is_spoiled: bool = False
    doubts: int = 0
    """A flush or a swap counts once, and a swap of a watched database twice. At two, WATCH may fail spuriously."""
    mode: list[str] | None = None
    """These are the options of its CLIENT TRACKING."""
    cached: set[str] = field(default_factory=set)
    tracked: set[str] = field(default_factory=set)
    """The node may have these keys in its table. A late invalidation removes a key only from `cached`."""
    owed: set[str] = field(default_factory=set)
    """An invalidation has to come for each of these keys."""
    allowed: Counter[str] = field(default_factory=Counter)
    """This many invalidations of each key may still come."""
    subscriptions: set[tuple[str, str]] = field(default_factory=set)
    """Each has the name of its messages, and a channel or a pattern."""
    messages: deque[list[list[str]]] = field(default_factory=deque)
    """Each item has the outstanding messages of one publication, which come in any order."""

    def hears(self, kind: str, channel: str, text: str) -> list[list[str]]:
        patterns = [each for name, each in self.subscriptions if name == "pmessage" and kind == "message"]
        found = [["pmessage", each, channel, text] for each in patterns if fnmatchcase(channel, each)]
        return found + [[kind, channel, text]] * ((kind, channel) in self.subscriptions)

    def note_named(self, commands: list[list[str]]) -> None:
        """A node may track and invalidate all keys of these commands, whether they read them or not."""
        names = {word for words in commands for word in words}
        self.tracked |= names
        self.allowed.update(names)

    def note_change(self, key: str, is_own: bool) -> None:
        if self.mode is None:
            return
        prefixes = tuple(each for each in self.mode if each.islower()) or ""
        is_covered = "BCAST" in self.mode and key.startswith(prefixes)
        if not (is_own and "NOLOOP" in self.mode):
            self.allowed[key] += is_covered or key in self.tracked
            self.owed |= {key} if is_covered or key in self.cached else set()
        self.cached.discard(key)


class Transaction:
    """Runs commands on a copy of the databases. Nobody learns of them before `commit`."""

    def __init__(self, databases: list[dict[str, Any]], parties: list[Party], own: Party, counts: bool) -> None:
        """Unless it `counts`, a publication may have any number of receivers."""
        self.databases, self.parties, self.own, self.counts = databases, parties, own, counts
        self.copies, self.db = [*map(dict, databases)], own.db
        self.events = list[tuple[Any, ...]]()
        self.limit, self.scripts = USUAL_LIMIT, dict[str, int]()
        """A block sets these on its node. No later request depends on them."""

    def put(self, db: int, key: str, value: Any) -> None:
        """None deletes the key."""
        if self.copies[db].pop(key, None) is not None or value is not None:
            self.events.append(("write", db, key))
        self.copies[db] |= {} if value is None else {key: value}

    def run(self, words: list[str]) -> Any:
        """Returns the reply. A set stands for an array in any order."""
        data = self.copies[self.db]
        self.events += [("read", key) for key in words[1:] if words[0] in READS]
        match words:
            case ["EVAL" | "EVAL_RO", _, count, *rest]:
                inner = rest[int(count) :]
                return Refusal("ERR ACL") if inner[0] == "STRLEN" else self.run(inner)
            case ["EVALSHA", digest, *_]:
                return self.scripts.get(digest, Refusal("NOSCRIPT"))
            case ["GETBIT", *_]:
                return Refusal("ERR") if self.limit == LOW_LIMIT else 0
            case ["CONFIG" | "SCRIPT" | "CLIENT" | "PING" | "TIME" | "UNWATCH", *_]:
                return self._run_on_node(words)
            case ["INCRBY", *_]:
                return Refusal("ERR")
            case ["GET", key]:
                return data.get(key)
            case ["MGET", *keys]:
                return [*map(data.get, keys)]
            case ["EXISTS", *keys]:
                return sum(key in data for key in keys)
            case ["ECHO", text]:
                return text
            case ["DBSIZE"]:
                return len(data)
            case ["KEYS", _]:
                return {*data}
            case ["SELECT", db]:
                self.db = int(db)
                return "OK"
            case ["PUBLISH" | "SPUBLISH" as name, channel, text]:
                self.events.append(("publish", kind := "smessage" if name == "SPUBLISH" else "message", channel, text))
                return sum(len(each.hears(kind, channel, text)) for each in self.parties) if self.counts else ...
        return self._write(words, data)

    def _run_on_node(self, words: list[str]) -> Any:
        match words:
            case ["CONFIG", "SET", _, limit]:
                self.limit = limit
            case ["CONFIG", "GET", name]:
                return {name: self.limit}
            case ["SCRIPT", "LOAD", script]:
                self.scripts[digest_of(script)] = int(script.split()[1])
                return digest_of(script)
            case ["SCRIPT", "EXISTS", digest]:
                return [int(digest in self.scripts)]
        return {"PING": "PONG", "TIME": [..., ...]}.get(words[0], "OK")

    def _write(self, words: list[str], data: dict[str, Any]) -> Any:
        match words:
            case ["SET" | "MSET", *pairs]:
                for key, value in zip(pairs[::2], pairs[1::2]):
                    self.put(self.db, key, value)
            case ["INCR", key]:
                self.put(self.db, key, str(int(data.get(key, 0)) + 1))
                return int(data[key])
            case ["DEL", *keys]:
                count = sum(key in data for key in keys)
                for key in keys:
                    self.put(self.db, key, None)
                return count
            case ["RENAME", key, other]:
                if (value := data.get(key)) is None:
                    return Refusal("ERR")
                self.put(self.db, key, None)
                self.put(self.db, other, value)
            case ["COPY", key, other, "DB", db, "REPLACE"]:
                if key in data:
                    self.put(int(db), other, data[key])
                return int(key in data)
            case ["FLUSHDB" | "FLUSHALL" as name]:
                numbers = range(DATABASES) if name == "FLUSHALL" else [self.db]
                self.events.append(("replace", {(db, key) for db in numbers for key in self.copies[db]}, ()))
                self.copies = [{} if db in numbers else each for db, each in enumerate(self.copies)]
            case ["SWAPDB", *numbers]:
                one, other = map(int, numbers)
                keys = [*self.copies[one], *self.copies[other]]
                self.events.append(("replace", {(db, key) for db in (one, other) for key in keys}, (one, other)))
                self.copies[one], self.copies[other] = self.copies[other], self.copies[one]
        return "OK"

    def commit(self, caches: bool) -> None:
        """Has the transaction take effect. Its client keeps what it has read if it `caches`."""
        self.databases[:], self.own.db = self.copies, self.db
        for event in self.events:
            for party in self.parties:
                match event:
                    case ["read", key] if party is self.own and caches:
                        party.cached.add(key)
                        party.tracked.add(key)
                    case ["write", db, key]:
                        party.is_spoiled |= (db, key) in party.watched
                        party.note_change(key, party is self.own)
                    case ["replace", names, swapped]:
                        party.is_spoiled |= not party.watched.isdisjoint(names)
                        party.doubts += bool(party.watched) + any(db in swapped for db, _ in party.watched)
                        party.owed |= party.cached & {key for _, key in names}
                        party.cached.clear()
                    case ["publish", *message] if found := party.hears(*message):
                        party.messages.append(found)

    def run_block(self, commands: list[list[str]], condition: list[str]) -> tuple[Any, bool]:
        """Returns the reply of EXEC, and whether the block takes effect."""
        data, guards = self.copies[self.db], {words[1]: words for words in commands if words[0] == "MAKO"}
        plain = [words for words in commands if words[0] != "MAKO"]
        if "ONCE" in guards and (record := data.get(guards["ONCE"][2])):
            return record[1] if record[0] == commands else Refusal("EXECABORT"), False
        if self.own.is_spoiled or (condition and not _holds(data, *condition)):
            return None, False
        db, replies = self.db, [*map(self.run, plain)]
        errors = [each for each in replies if isinstance(each, Refusal)]
        if any("ATOMIC" in guards or ("ONCE" in guards and each in TRANSIENT) for each in errors):
            return Refusal("EXECABORT"), False
        replies = ["OK"] * ("ATOMIC" in guards) + replies
        if "ONCE" in guards:
            self.put(db, guards["ONCE"][2], (commands, [0, *replies]))
        return [1] * ("ONCE" in guards) + replies, True


def _holds(data: dict[str, Any], word: str, key: str, value: str = "") -> bool:
    return {"NX": key not in data, "XX": key in data, "IFEQ": data.get(key) == value}.get(word, data.get(key) != value)


def agrees(reply: Any, expected: Any) -> bool:
    if isinstance(expected, Refusal):
        return isinstance(reply, Exception) and str(reply).startswith(expected)
    if isinstance(expected, list | set) and isinstance(reply, list) and len(reply) == len(expected):
        return {*reply} == expected if isinstance(expected, set) else all(map(agrees, reply, expected))
    return expected is ... or reply == expected
