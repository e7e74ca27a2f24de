"""Clients of `waits` whose requests depend on their last ones, and which know what each reply has to be."""

from contextlib import ExitStack
from typing import Any, ClassVar

import hiredis

from tests.sim.cluster.waits import FAULTS, GREETINGS, SEVERAL_SHARDS, Client, Group, Waits
from tests.sim.cluster.world import MS
from tests.swarm.limits import set_limit

TIMED = (
    "BLPOP|BRPOP|BZPOPMIN|BZPOPMAX KEYS SECONDS",
    "BLPOP|BRPOP|BZPOPMIN|BZPOPMAX KEYS SECONDS",
    "BLMOVE KEYS LEFT RIGHT SECONDS",
    "BLMPOP SECONDS 2 KEYS LEFT",
    "BZMPOP SECONDS 2 KEYS MIN",
    "XREAD BLOCK MS STREAMS KEYS $ $",
)
TIMEOUTS_MS = (20, 20, 150, 150, 1200)
COLLECTIONS = (("RPUSH", "LLEN", "#"), ("SADD", "SCARD", "#"), ("HSET", "HLEN", "# 1"), ("ZADD", "ZCARD", "1 #"))
"""Each type has the commands that add and count, and the words of an element."""
GROWING = (
    "ADD KEY NEW; COUNT KEY",
    "ADD KEY NEW; COUNT KEY",
    "MULTI; INCR OTHER; ADD KEY NEW; COUNT KEY; EXEC",
    "EVAL grow 2 OTHER KEY ADD COUNT KEY NEW",
    "EVAL grow 1 OTHER ADD COUNT KEY NEW",
)
LOWERED = {"fetching.RUNS_MAX": 0, "homes.HOT_COUNT": 0}
"""With these limits, a script with an undeclared key locks all shards, and every key has a home."""
REREADS = ("HGET KEY b", "HLEN KEY; GET OTHER", "MULTI; HGET KEY b; GET OTHER; EXEC", "HGET KEY b; INCR OTHER", "PING")


class Sleeper(Client):
    """Repeats a blocking command on empty keys, with one argument changed each time. It has to end at its timeout."""

    line, timeout_ms, pair = "", 0, ("", "")

    def _send(self) -> None:
        rng, keys = self.run.rng, [f"{key}none{at}" for each in self.keys for key in each for at in "12"]
        change = rng.choice(("timeout", "timeout", "timeout", "order", "keys", "command")) if self.line else ""
        if change in ("", "command"):
            self.line = " ".join(rng.choice(each.split("|")) for each in rng.choice(TIMED).split())
        if change in ("", "timeout"):
            self.timeout_ms = rng.choice(TIMEOUTS_MS)
        if change in ("", "keys", "order"):
            self.pair = self.pair[::-1] if change == "order" else rng.sample(keys, 2)
        blanks = {"KEYS": " ".join(self.pair), "SECONDS": str(self.timeout_ms / 1000), "MS": str(self.timeout_ms)}
        self.text = " ".join(blanks.get(word, word) for word in self.line.split())
        self._say_text()

    def _check(self, reply: Any) -> None:
        waited_ms = (self.run.clock.now - self.sent_us) / MS
        assert waited_ms >= self.timeout_ms - 1, f"a timeout passes early: after {waited_ms} ms for {self.text}"
        assert reply is None or not self.line, f"an empty key has something: {reply} for {self.text}"

    def waiting_since_us(self) -> int:
        return super().waiting_since_us() + self.timeout_ms * MS


class Optimist(Client):
    """Reads a counter under WATCH, beside a write in the same pipeline, and then adds to it in a block."""

    key, seen, round = "", None, 0

    def _send(self) -> None:
        rng, self.round = self.run.rng, self.round + 1
        if self.round % 2:
            self.key = rng.choice(rng.choice(self.keys)) + "watched"
            write = f"SET {self.key}{self.session.id}-{self.process.id}-{self.round} 1 NX PX 60000"
            read = f"WATCH {self.key}; GET {self.key}"
            self.text = rng.choice((f"{read}; {write}", f"{read}; {write}", f"{write}; {read}", read))
        else:
            other = f"INCR {rng.choice(rng.choice(self.keys))}; " * (rng.random() < 0.3)
            self.text = f"MULTI; {other}INCR {self.key}; EXEC"
        self._say_text()

    def _check(self, reply: Any) -> None:
        name = self.text.split(";")[-1 - self.due].split()[0] if self.round else ""
        if isinstance(reply, hiredis.ReplyError):
            self.is_leaving = True
        elif name == "GET":
            self.seen = int(reply or 0)
        elif name == "SET":
            assert reply == "OK", f"a write has run twice: {self.text}"
        elif name == "EXEC" and reply is not None:
            assert reply[-1] == self.seen + 1, f"an update is lost under WATCH: {self.seen}, then {reply}"


class Cacher(Client):
    """Reads a field, which another client then changes. Whatever it reads meanwhile, the invalidation has to come."""

    key, round, written_us = "", 0, 0

    def _send(self) -> None:
        rng = self.run.rng
        if self.written_us:
            self.run.clock.after(20 * MS, self._send)
        else:
            self.round += 1
            self.key = f"{rng.choice(rng.choice(self.keys))}cached{self.process.id}-{self.session.id}-{self.round}"
            self.text = f"HGET {self.key} a"
            self._say_text()

    def _check(self, reply: Any) -> None:
        if self.text.endswith(" a"):
            run, self.written_us = self.run, self.run.clock.now
            self.is_leaving, writer = True, run.world.send(self.process.id, f"HSET {self.key} a 1")
            writer.socket.on_data = lambda _: writer.close()
            run.clock.after(run.rng.randint(1, 12 * MS), self._read_again)

    def _read_again(self) -> None:
        rng, self.is_leaving = self.run.rng, False
        self.text = rng.choice(REREADS).replace("KEY", self.key).replace("OTHER", rng.choice(rng.choice(self.keys)))
        self._say_text()

    def _invalidate(self, keys: list[str] | None) -> None:
        if keys is None or self.key in keys:
            self.written_us = 0

    def waiting_since_us(self) -> int:
        """A closed connection voids its cache."""
        is_open = self.socket.files.get(self.socket.fd) is self.socket
        return self.written_us or super().waiting_since_us() if is_open else self.run.clock.now


class Collector(Client):
    """Grows a large collection of its own, alone and in transactions over shards. It always knows the length."""

    key, length, commands = "", 0, COLLECTIONS[0]

    def _send(self) -> None:
        rng, added = self.run.rng, 1 if self.key else 200
        if not self.key:
            self.key = f"{rng.choice(rng.choice(self.keys))}collection{self.process.id}-{self.session.id}"
            self.commands = rng.choice(COLLECTIONS)
        add, count, element = self.commands
        new = " ".join(element.replace("#", f"e{at}") for at in range(self.length, self.length + added))
        blanks = {"ADD": add, "COUNT": count, "KEY": self.key, "NEW": new, "OTHER": rng.choice(rng.choice(self.keys))}
        line = rng.choice(GROWING).replace(";", " ;")
        self.text, self.length = " ".join(blanks.get(word, word) for word in line.split()), self.length + added
        self._say_text()

    def _check(self, reply: Any) -> None:
        if isinstance(reply, hiredis.ReplyError):
            self.is_leaving = True
        elif self.key and not self.due and not self.is_leaving:
            length = reply[-1] if isinstance(reply, list) else reply
            assert length == self.length, f"a collection has a wrong length: {length} for {self.length}: {self.text}"


class Owner(Client):
    """Sends random pipelines of writes, watches and reads on a few keys of its own, and so knows every reply."""

    def __init__(self, *arguments: Any) -> None:
        super().__init__(*arguments)
        keys = [self.run.rng.choice(each) for each in self.keys * 3][:3]
        names = [f"{key}own{self.process.id}-{self.session.id}-{at}" for at, key in enumerate(keys)]
        self.values, self.expected = dict[str, str | None].fromkeys(names), list[Any]([...] * self.due)
        self.watched, self.is_spoiled = set[str](), False

    def _send(self) -> None:
        steps = [each for _ in range(self.run.rng.choice((1, 3, 6))) for each in self._draw_step()]
        self.text, self.expected = "; ".join(text for text, _ in steps), [reply for _, reply in steps]
        self._say_text()

    def _draw_step(self) -> list[tuple[str, Any]]:
        """Returns some commands with their replies, of which `...` may be anything."""
        rng, names, values = self.run.rng, " ".join(self.values), [*self.values.values()]
        key = rng.choice([*self.values][: rng.choice((1, 3))])
        match rng.choice(("SET", "SET", "DEL", "WATCH", "WATCH", "WATCH", "EXEC", "EXEC", "MGET", "script")):
            case "SET" | "DEL" as name:
                old, self.values[key] = self.values[key], str(rng.getrandbits(30)) if name == "SET" else None
                self.is_spoiled |= key in self.watched and old != self.values[key]
                return [(f"SET {key} {self.values[key]} GET" if name == "SET" else f"GETDEL {key}", old)]
            case "WATCH":
                self.watched.add(key)
                return [(f"WATCH {key}", "OK")]
            case "EXEC":
                reply = None if self.is_spoiled else ...
                self.watched, self.is_spoiled = set(), False
                return [("MULTI", "OK"), (rng.choice((f"INCR {key}count", f"MGET {names}")), "QUEUED"), ("EXEC", reply)]
            case "MGET":
                return [(f"MGET {names}", values)]
        return [(f"EVAL gather {rng.choice(('0', f'1 {key}'))} {names}", values)]

    def _check(self, reply: Any) -> None:
        self.is_leaving |= isinstance(reply, hiredis.ReplyError)
        expected = self.expected.pop(0)
        assert self.is_leaving or expected in (..., reply), f"a reply is wrong: {reply}, not {expected}: {self.text}"


class Sequences(Waits):
    """One run with clients whose requests depend on their last ones. At its end, nodes lag and links break.

    These clients always have a request under way, so each break has some of them sent a second time.
    """

    LAGS, BREAKS = 3, 20
    CLIENTS: ClassVar = {"timed": Sleeper, "optimistic": Optimist, "caching": Cacher, "collecting": Collector}
    CLIENTS["owning"] = Owner

    def _draw_groups(self) -> list[Group]:
        rng = self.rng
        others = Group(rng.choice([each for each in SEVERAL_SHARDS if each != "queue"]), 2, pause_ms=30)
        groups = [Group("timed", 6), Group("optimistic", 6, rng.choice(GREETINGS), rng.choice((1, 3))), others]
        groups += [Group("collecting", 2, is_apart=is_apart, pause_ms=30) for is_apart in (False, True)]
        groups += [Group("owning", 3, rng.choice(GREETINGS), pause_ms=20)]
        return [*groups, Group("caching", 3, "CLIENT TRACKING ON", pause_ms=10)]

    def run(self) -> None:
        """Raises: AssertionError."""
        with ExitStack() as stack:
            for name, value in LOWERED.items():
                if self.rng.random() < 0.5:
                    set_limit(stack, name, value)
            super().run()
            self._disturb_links()

    def _disturb_links(self) -> None:
        elections, further_ms = FAULTS["cut link"]
        for client in self.clients:
            client.pause_us = client.group.pause_ms * MS * client.group.size
        excused_ms = elections * self.drawn["election_ms"] + further_ms
        for one, other in (self.rng.sample(self.world.members, 2) for _ in range(self.LAGS)):
            self.world.cut((one, other), is_noticed=False)
            self._watch(self.rng.choice((800, 1500)), excused_ms)
            self.world.heal()
            self._watch(500, excused_ms)
        for _ in range(self.BREAKS):
            one, other = self.rng.sample(self.world.up(), 2)
            one.hang_up(other.id)
            other.hang_up(one.id)
            self._watch(self.rng.choice((100, 200, 300)), excused_ms)
