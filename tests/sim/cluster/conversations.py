"""Checks what the features of connections promise, with clients of several nodes that speak in turn.

Requests overlap only if they commute, so a small model (`expectations`) knows every reply, message and invalidation.
Messages and invalidations overlap the later requests. In the second half, leaders and slots move, and nodes lag.
"""

from collections import deque
from functools import partial
from itertools import count
from random import Random
from typing import Any

import hiredis

from tests.sim.cluster import deployments
from tests.sim.cluster.expectations import (
    DATABASES,
    FAR_BIT,
    LOW_LIMIT,
    READS,
    USUAL_LIMIT,
    Party,
    Refusal,
    Transaction,
    agrees,
    digest_of,
)
from tests.sim.cluster.sockets import ClientSocket
from tests.sim.cluster.world import MS, Connection

SPEAKERS, STEPS, DELIVERY_MS = 6, 180, 2000
COUNTED_MS = 100
"""After this time, all nodes count a new subscription, and no longer count an ended one."""
CALL = "return redis.call(unpack(ARGV))"
KEYS, CHANNELS = ("a1", "a2", "ab", "b1", "b2", "c"), ("news", "new", "sport", "spa")
NAMES = [each.encode() for each in KEYS + CHANNELS]
SUBSCRIPTIONS = {"": CHANNELS, "S": CHANNELS, "P": ("new*", "n*s", "sp?", "[ns]*")}
MODES = ("", "", "OPTIN", "OPTOUT", "BCAST", "BCAST PREFIX a", "BCAST PREFIX ab PREFIX b")
READING = ("GET KEY", "GET KEY", "MGET KEY OTHER", "EXISTS KEY OTHER")
WRITING = ("SET KEY NEW", "INCR KEY", "DEL KEY OTHER", "MSET KEY NEW OTHER NEW", "COPY KEY OTHER DB ONE REPLACE")
PUBLISHING = ("PUBLISH CHANNEL NEW", "PUBLISH CHANNEL NEW", "SPUBLISH CHANNEL NEW")
PLAIN = (*READING, *READING, *WRITING, *WRITING, *PUBLISHING, "RENAME KEY OTHER")
WHOLE = ("FLUSHDB", "FLUSHDB", "SWAPDB ONE TWO", "SWAPDB ONE TWO", "FLUSHALL", "DBSIZE", "KEYS *")
FAILING = ("INCRBY KEY x", f"EVALSHA {'0' * 40} 1 KEY", "EVAL CALL 1 KEY STRLEN KEY")
"""The default user may not run STRLEN."""
SET_LIMIT = "CONFIG SET proto-max-bulk-len"
SETTINGS = (
    (f"{SET_LIMIT} {LOW_LIMIT}", f"GETBIT KEY {FAR_BIT}", f"EVAL CALL 1 KEY GETBIT KEY {FAR_BIT}"),
    (
        f"{SET_LIMIT} {LOW_LIMIT}",
        f"GETBIT KEY {FAR_BIT}",
        f"{SET_LIMIT} {USUAL_LIMIT}",
        "CONFIG GET proto-max-bulk-len",
    ),
    ("SCRIPT LOAD SOURCE", "EVALSHA DIGEST 1 KEY", "EVALSHA DIGEST 2 KEY OTHER", "SCRIPT EXISTS DIGEST"),
)
"""Each has a command that changes the node, and then commands that show or undo the change, the first on a key."""
ASIDES = ("SELECT ONE", "PING", "ECHO NEW", "TIME", "UNWATCH", "CLIENT SETNAME NEW")
COMMUTING = ("SET KEY SAME", "MSET KEY SAME OTHER SAME", "EVAL CALL 1 KEY SET KEY SAME")
CONDITIONS = ("NX KEY", "XX KEY", "IFEQ KEY 1", "IFNE KEY 1")
DISCARDS = (("DISCARD", ["OK"]), ("GET; EXEC", [Refusal("ERR"), Refusal("EXECABORT")]))
QUEUES = ("q1", "q2", "q3")
"""These lists exist only within a step, so the model lacks them."""
SLEEPS = ("BLPOP q1 q2 q3 0", "BRPOP QUEUE 0", "BLMPOP 0 3 q1 q2 q3 LEFT", "WAIT 9 0", "WAITAOF 0 9 0")
WAKES = ("RPUSH QUEUE job", "EVAL CALL 0 RPUSH QUEUE job", "MULTI; RPUSH QUEUE job; EXISTS q1 q2 q3; EXEC")
PUSHES = ("message", "pmessage", "smessage")


class Speaker(Connection):
    """A connection that checks its messages and invalidations as they come, and keeps its replies."""

    def __init__(self, run: "Conversations", process: Any) -> None:
        super().__init__(ClientSocket(process, self._hear))
        self.run, self.party, self.replies = run, Party(), deque[Any]()
        self.pipeline: tuple[list[list[str]], list[Any]] | None = None
        """While this is set, `ask` only adds its commands and their replies to it."""
        self.cacher = self.party
        """It hears the invalidations of this party."""
        self.reader = hiredis.Reader(encoding="latin-1", notEnoughData=...)
        self.ask([["HELLO", "3"]], [...])

    def _hear(self, data: bytes) -> None:
        self.reader.feed(data)
        for reply in iter(self.reader.gets, ...):
            name = reply[0] if isinstance(reply, list) and reply else ""
            if name == "invalidate":
                self._invalidate(reply[1])
            elif name in PUSHES:
                due = self.party.messages
                assert due and reply in due[0], f"a message is wrong: {reply}, and not one of {[*due][:1]}"
                due[0].remove(reply)
                if not due[0]:
                    due.popleft()
            else:
                self.replies.append(reply)

    def _invalidate(self, keys: list[str] | None) -> None:
        party = self.cacher
        for key in keys or ():
            party.allowed[key] -= 1
            assert party.allowed[key] >= 0 or self.run.is_restless, f"an invalidation has no cause: {key} {party.mode}"
        for each in (party.cached, party.owed):
            each.clear() if keys is None else each.difference_update(keys)

    def tell(self, commands: list[list[str]]) -> None:
        self.run.said.append(f"{self.process.id}.{self.session.id}: {'; '.join(map(' '.join, commands))}")
        self.say(*([word.encode() for word in words] for words in commands))

    def expect(self, expected: list[Any], milliseconds: int = 5000) -> list[Any]:
        self.run.world.until(lambda: len(self.replies) >= len(expected), milliseconds)
        replies = [self.replies.popleft() for _ in expected]
        assert agrees(replies, expected), f"a reply is wrong: {replies}, and not {expected}: {self.run.said[-1]}"
        return replies

    def ask(self, commands: list[list[str]], expected: list[Any]) -> list[Any]:
        if self.pipeline is not None:
            self.pipeline = self.pipeline[0] + commands, self.pipeline[1] + expected
            return []
        self.tell(commands)
        return self.expect(expected)


class Conversations:
    """One run."""

    def __init__(self, seed: int, shards: int | None = None, **focus: Any) -> None:
        self.rng = rng = Random(f"conversations {seed}")
        self.drawn = {
            "shards": shards or rng.choice((1, 2, 3, 3)),
            "settings": deployments.draw_settings(rng, (*deployments.LAYOUTS, "four nodes", "five nodes")),
            "limits": deployments.draw_limits(rng),
        } | focus
        self.drawn["limits"].pop("write_times.WRITES_MAX", None)  # it makes WATCH fail spuriously
        self.drawn["settings"].pop("log_bytes_keep", None)  # a node that lags would close its subscribers
        self.databases = [dict[str, Any]() for _ in range(DATABASES)]
        self.said, self.blocks, self.numbers = deque[str](maxlen=40), list[list[list[str]]](), count(2)
        self.is_restless, self.away, self.subscribed_us = False, None, 0

    def story(self) -> str:
        return "\n    ".join([str(self.drawn), *self.said])

    def run(self) -> None:
        """Raises: AssertionError."""
        drawn, rng = self.drawn, self.rng
        with deployments.lowered(drawn["limits"]):
            self.world = world = deployments.begin(rng.getrandbits(30), drawn["shards"], drawn["settings"], 1)
            self.clock, self.shard_count = world.clock, drawn["shards"]
            nodes = deployments.servers(world)
            self.speakers = [Speaker(self, nodes[at % len(nodes)]) for at in range(SPEAKERS)]
            self.speakers[0].ask([["ACL", "SETUSER", "default", "-strlen"]], ["OK"])
            world.run(200)
            steps = {self._command: 10, self._block: 5, self._watch: 3, self._track: 1, self._subscribe: 1.5}
            steps |= {self._select: 1, self._pause: 0.3, self._settle: 0.7, self._slow_links: 0.3}
            steps |= {self._pipeline: 2, self._discard: 0.4, self._sleep: 0.6, self._mixed_block: 1.5, self._chorus: 1}
            for self.is_restless in (False, True):
                for step in rng.choices([*steps], [*steps.values()], k=STEPS):
                    step(self._speaker())
                self._settle()
                steps |= {self._disturb: 0.3, self._add_shard: 0.3}

    def _speaker(self) -> Speaker:
        return self.rng.choice([each for each in self.speakers if each.process is not self.away])

    def _words(self, line: str, **given: str) -> list[str]:
        rng = self.rng
        blanks = dict(zip(("KEY", "OTHER"), rng.sample(KEYS, 2))) | {"CALL": CALL, "CHANNEL": rng.choice(CHANNELS)}
        blanks |= dict(zip(("ONE", "TWO"), map(str, rng.sample(range(DATABASES), 2)))) | {"NEW": next(self.numbers)}
        return [str((blanks | given).get(word, word)) for word in line.split()]

    def _draw(self, whole_chance: float = 0.12) -> list[str]:
        """Returns a command, or a script that calls it."""
        rng = self.rng
        words = self._words(rng.choice(WHOLE if rng.random() < whole_chance else PLAIN))
        keys = [each for each in words if each in KEYS][: rng.randint(0, 2)]
        name = "EVAL_RO" if words[0] in READS and rng.random() < 0.5 else "EVAL"
        return [name, CALL, str(len(keys)), *keys, *words] if rng.random() < 0.2 else words

    def _begin(self, speaker: Speaker) -> tuple[Transaction, list[list[str]], bool]:
        """Returns a transaction, the command that may precede it, and whether the client keeps what it reads."""
        mode, parties = speaker.party.mode, [each.party for each in self.speakers]
        counts = not self.is_restless and self.clock.now > self.subscribed_us + COUNTED_MS * MS
        transaction = Transaction(self.databases, parties, speaker.party, counts)
        if mode and {"OPTIN", "OPTOUT"} & {*mode} and self.rng.random() < 0.5:
            return transaction, [["CLIENT", "CACHING", "YES" if "OPTIN" in mode else "NO"]], "OPTIN" in mode
        return transaction, [], mode is not None and not {"OPTIN", "BCAST"} & {*mode}

    # -- steps

    def _command(self, speaker: Speaker, words: list[str] | None = None) -> None:
        (transaction, before, caches), words = self._begin(speaker), words or self._draw()
        is_vague = "EVAL" in words[0] or speaker.pipeline or (words[0] in READS and self.drawn["shards"] > 1)
        speaker.party.note_named([words] if caches and is_vague else [])
        reply = transaction.run(words)
        transaction.commit(caches)
        speaker.ask([*before, words], ["OK"] * len(before) + [reply])

    def _block(self, speaker: Speaker, given: list[list[str]] | None = None) -> None:
        rng, party = self.rng, speaker.party
        if (self.is_restless or party.doubts > 1) and party.watched and not party.is_spoiled:  # it may fail spuriously
            speaker.ask([["UNWATCH"]], ["OK"])
        is_repeat = self.blocks and rng.random() < 0.15
        commands = given or (rng.choice(self.blocks[-3:]) if is_repeat else self._draw_block())
        condition = self._words(rng.choice(CONDITIONS)) if rng.random() < 0.15 else []
        transaction, before, caches = self._begin(speaker)
        reply, has_effect = transaction.run_block(commands, condition)
        party.watched, party.doubts = set(), 0
        party.note_named(commands if caches else [])
        if has_effect:
            transaction.commit(caches)
        party.is_spoiled, expected = False, ["OK"] * (len(before) + 1) + ["QUEUED"] * len(commands)
        speaker.ask([*before, ["MULTI"], *commands, ["EXEC", *condition]], [*expected, reply])

    def _draw_block(self) -> list[list[str]]:
        rng = self.rng
        guards = [["MAKO", "ONCE", f"once{rng.randrange(20)}", "600"], ["MAKO", "ATOMIC"]]
        guards = [each for each in guards if rng.random() < 0.3]
        commands = [self._draw(0 if guards else 0.12) for _ in range(rng.randint(1, 3))]
        if rng.random() < (0.5 if guards else 0.3):
            line = rng.choice(FAILING if guards else (*FAILING, "ECHO NEW", "ECHO NEW", *["SELECT ONE"] * 3))
            commands.insert(rng.randint(0, len(commands)), self._words(line))
        if guards and guards[0][1] == "ONCE":
            self.blocks.append(guards + commands)
        return guards + commands

    def _mixed_block(self, speaker: Speaker) -> None:
        """Commands on the node and the connection take effect in their places among those on keys."""
        rng, source = self.rng, f"return {next(self.numbers)}"
        change, *others = rng.choice(SETTINGS)
        lines = [change, *rng.choices(ASIDES, k=rng.randint(0, 2)), others[0]]
        for line in rng.choices([*others, *others, *ASIDES, *PLAIN[::3]], k=rng.randint(0, 3)):
            lines.insert(rng.randint(0, len(lines)), line)
        self._block(speaker, [self._words(line, SOURCE=source, DIGEST=digest_of(source)) for line in lines])
        speaker.ask([[*SET_LIMIT.split(), USUAL_LIMIT]], ["OK"])

    def _chorus(self, speaker: Speaker) -> None:
        """Several clients write one value to the same keys at once. Each has to hear of the others' writes."""
        rng = self.rng
        if self.away is not None:
            return  # settling would end its absence
        if rng.random() < 0.5:
            speaker = self._track(speaker, f"{rng.choice(('BCAST', *MODES[-3:], ''))} NOLOOP")
        self._settle()
        near = [each for each in self.speakers if each.process is speaker.process]
        voices = [*dict.fromkeys([speaker, rng.choice(near), self._speaker(), self._speaker()])]
        blanks, parts = dict(zip(("KEY", "OTHER", "SAME"), self._words("KEY OTHER NEW"))), []
        for voice in voices:  # its own write may come first, and then it holds nothing
            voice.party.cached -= {*blanks.values()} if "NOLOOP" in (voice.party.mode or ()) else set()
        for voice in rng.sample(voices, len(voices)):
            voice.pipeline = [], []
            for line in rng.choices(COMMUTING, k=rng.choice((1, 1, 2))):
                self._command(voice, self._words(line, **blanks))
            (commands, expected), voice.pipeline = voice.pipeline, None
            voice.tell(commands)
            parts.append((voice, expected))
        for voice, expected in parts:
            voice.expect(expected)
        self._settle()

    def _watch(self, speaker: Speaker) -> None:
        party, keys = speaker.party, self.rng.sample(KEYS, self.rng.choice((1, 1, 2)))
        party.watched |= {(party.db, key) for key in keys}
        speaker.ask([["WATCH", *keys]], ["OK"])
        if speaker.pipeline is None and self.rng.random() < 0.5:
            for _ in range(self.rng.randint(0, 3)):
                self._command(self._speaker(), self._draw(0.35))
            self._block(speaker)

    def _pipeline(self, speaker: Speaker) -> None:
        speaker.pipeline, steps = ([], []), (self._command, self._block, self._watch, self._select, self._discard)
        for step in self.rng.choices(steps, (5, 4, 3, 1, 1), k=self.rng.randint(2, 5)):
            step(speaker)
        (commands, expected), speaker.pipeline = speaker.pipeline, None
        speaker.ask(commands, expected)

    def _discard(self, speaker: Speaker) -> None:
        """A block that does not run ends the watches all the same."""
        party, (end, replies) = speaker.party, self.rng.choice(DISCARDS)
        party.watched, party.is_spoiled, party.doubts = set(), False, 0
        speaker.ask([["MULTI"], self._draw(), *map(str.split, end.split(";"))], ["OK", "QUEUED", *replies])

    def _sleep(self, speaker: Speaker) -> None:
        """A client blocks until a job comes, or until it is unblocked. Then it takes no later job."""
        rng, sleeper, waker = self.rng, Speaker(self, speaker.process), Speaker(self, self._speaker().process)
        queue, line, is_unblocked = rng.choice(QUEUES), rng.choice(SLEEPS), rng.random() < 0.5
        for each in self.speakers:
            each.party.allowed[queue] += 4
        sleeper.tell([line.replace("QUEUE", queue).split()])
        self.world.run(rng.choice((5, 30, 100)))
        if is_unblocked := is_unblocked or "WAIT" in line:
            how, helper = rng.choice(("TIMEOUT", "ERROR")), Speaker(self, speaker.process)
            helper.ask([["CLIENT", "UNBLOCK", str(sleeper.session.id), how]], [1])
            sleeper.expect([Refusal("UNBLOCKED") if how == "ERROR" else ... if "WAIT" in line else None])
            helper.close()
        commands = [self._words(each) for each in rng.choice(WAKES).replace("QUEUE", queue).split(";")]
        waker.ask(commands, [...] * len(commands))
        if not is_unblocked:
            sleeper.expect([[queue, ["job"] if "BLMPOP" in line else "job"]])
        waker.ask([["DEL", queue]], [int(is_unblocked)])
        sleeper.close()
        waker.close()

    def _select(self, speaker: Speaker) -> None:
        self._command(speaker, ["SELECT", str(self.rng.choice((0, *range(DATABASES))))])

    def _track(self, speaker: Speaker, given: str = "") -> Speaker:
        """A new connection takes the speaker's place, because a node remembers what the old one has read."""
        rng, new = self.rng, Speaker(self, speaker.process)
        speaker.socket.on_data = len
        speaker.close()
        self.subscribed_us = self.clock.now if speaker.party.subscriptions else self.subscribed_us
        self.speakers[self.speakers.index(speaker)] = new
        new.party.mode = mode = given.split() or rng.choice(MODES).split() + ["NOLOOP"] * (rng.random() < 0.3)
        redirection = []
        if rng.random() < 0.3:
            (target := Speaker(self, new.process)).cacher, new.cacher = new.party, Party()
            redirection = ["REDIRECT", str(*target.ask([["CLIENT", "ID"]], [...]))]
        self.world.run(rng.choice((0, 100)))
        written = [*KEYS, *QUEUES, *(f"once{at}" for at in range(20))]  # its node may still apply earlier writes
        new.party.allowed.update(written * 3 * ("BCAST" in mode))
        new.ask([["CLIENT", "TRACKING", "ON", *mode, *redirection]], ["OK"])
        return new

    def _subscribe(self, speaker: Speaker) -> None:
        prefix, party = self.rng.choice([*SUBSCRIPTIONS]), speaker.party
        entry = (f"{prefix.lower()}message", self.rng.choice(SUBSCRIPTIONS[prefix]))
        name = f"{prefix}{'UN' * (entry in party.subscriptions)}SUBSCRIBE"
        party.subscriptions ^= {entry}
        speaker.ask([[name, entry[1]]], [[name.lower(), entry[1], ...]])
        self.subscribed_us = self.clock.now

    def _pause(self, speaker: Speaker) -> None:
        """A pause holds what it names until it ends, by its time or by a command, and nothing else."""
        rng, began_us = self.rng, self.clock.now
        kind, is_ended = rng.choice(("WRITE", "WRITE", "ALL")), rng.random() < 0.5
        words, pauser = self._draw(), Speaker(self, speaker.process)
        pauser.ask([["CLIENT", "PAUSE", "60000" if is_ended else "150", kind]], ["OK"])
        if rng.random() < 0.3:  # a shorter and milder pause changes nothing
            pauser.ask([["CLIENT", "PAUSE", "10", "WRITE"]], ["OK"])
        is_held = kind == "ALL" or words[0] not in (*READS, "DBSIZE", "KEYS", "EVAL_RO")
        if is_ended and is_held:
            self.clock.after(150 * MS, partial(pauser.tell, [["CLIENT", "UNPAUSE"]]))
        self._command(speaker, words)
        assert not is_held or self.clock.now - began_us >= 149 * MS, f"a pause does not hold a command: {words}"
        pauser.ask([["CLIENT", "UNPAUSE"]], ["OK"])
        pauser.close()

    def _settle(self, speaker: Speaker | None = None) -> None:
        self._end_absence()
        parties, end_us = [each.party for each in self.speakers], self.clock.now + DELIVERY_MS * MS
        self.world.until(lambda: self.clock.now > end_us or not any(each.owed or each.messages for each in parties))
        for at, party in enumerate(parties):
            name = f"{self.speakers[at].process.id}.{self.speakers[at].session.id}"
            assert not party.owed, f"an invalidation does not come: {party.owed} for {name} with {party.mode}"
            assert not party.messages, f"a message does not come: {party.messages[0]} for {name}"

    # -- disturbances

    def _slow_links(self, speaker: Speaker) -> None:
        ways = [self.rng.sample(self.world.members, 2) for _ in range(self.rng.choice((0, 0, 1, 3)))]
        self.world.slow = {(sender, to): self.rng.choice((3, 15)) * MS for sender, to in ways}

    def _disturb(self, speaker: Speaker) -> None:
        world, rng, shard = self.world, self.rng, self.rng.randint(1, self.drawn["shards"])
        self._end_absence()
        if rng.random() < 0.5:
            world.send(speaker.process.id, f"MAKO TRANSFER {rng.choice(world.holders(shard)).id} SHARD {shard}")
        else:
            speaker.process.hang_up(rng.choice(speaker.process.peers()))
        self.said.append("a leader moves, or a link breaks")

    def _add_shard(self, speaker: Speaker) -> None:
        """Another node may hang until the shard has been in use."""
        if self.drawn["shards"] == 1 or self.shard_count > self.drawn["shards"] + 1:
            return
        self._end_absence()
        self.shard_count += 1
        if self.rng.random() < 0.7:
            others = [each for each in self.speakers if each.process is not speaker.process]
            self.away = self.rng.choices(others, [1 + 5 * len(each.party.subscriptions) for each in others])[0].process
            self.away.pause()
            self.said.append(f"node {self.away.id} hangs")
        first, new = self.rng.choice((0, 4000, 8000)), self.shard_count
        self._operate(speaker, [f"MAKO ADDSHARD {new}", f"MAKO MOVE SLOTS {first} {first + 8000} TO {new}"])
        self.said.append(f"shard {new} is added")
        if self.rng.random() < 0.6:
            slots, end_us = speaker.process.node.shards.slots, self.clock.now + 2500 * MS
            self.world.until(lambda: self.clock.now > end_us or new in map(slots.shard_of, NAMES))
            for key, channel in zip(KEYS * 2, CHANNELS * 3):
                line = self.rng.choice((f"EVAL CALL 1 {key} PUBLISH {channel} NEW", f"SPUBLISH {channel} NEW"))
                self._command(speaker, self._words(f"INCR {key}"))
                self._command(speaker, self._words(line))

    def _operate(self, speaker: Speaker, lines: list[str]) -> None:
        """An operator repeats each command until it is accepted, while the speakers go on."""

        def go_on(reply: bytes) -> None:
            operator.close()
            if rest := lines[reply.startswith(b"+OK") :]:
                self.clock.after(50 * MS, partial(self._operate, speaker, rest))

        operator = self.world.send(speaker.process.id, lines[0])
        operator.socket.on_data = go_on

    def _end_absence(self) -> None:
        if self.away is not None:
            self.away.resume()
            self.away = None
