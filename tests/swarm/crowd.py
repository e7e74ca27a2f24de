"""Many clients append to the same few lists and strings, and read them. `appends` then checks the whole history.

The other clients meet only in small races, so these are what fills the queues of locks and the group commits.
The keys are a new family. Nothing is flushed or swapped until the next rest, at which the model takes them over.
"""

from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager, suppress
from itertools import count
from math import inf
from random import Random
from typing import Any

from tests.swarm.appends import Appends, Request, elements, lists_of
from tests.swarm.clients import SCRIPT
from tests.swarm.connection import Connection, Unavailable, ask
from tests.swarm.contents import Contents, short
from tests.swarm.replies import Error

MANNERS = {"crowd-watches": 0.5, "crowd-pipelines": 0.5, "crowd-snapshots": 0.5, "crowd-caches": 0.35}
MANNERS |= {"crowd-rights": 0.4, "crowd-resends": 0.25, "crowd-vanishes": 0.3, "crowd-waits": 0.25}
MANNERS |= {"crowd-throngs": 0.2, "crowd-conditions": 0.35, "crowd-latecomers": 0.2, "crowd-singles": 0.15}
"""With each of these rows, some members of the crowd do more than send commands, blocks and scripts."""
MOMENT_SECONDS = 0.02
"""A throng sends at multiples of this time, mostly through one node, so that its requests share commits."""
RIGHTS = "~*}list* ~*}text* ~*}once* %R~*{a}secret +@all"
APPEND_IF = b"return redis.call('LLEN', KEYS[1]) == tonumber(ARGV[1]) and redis.call('RPUSH', KEYS[1], ARGV[2]) or 0"
FRESH_SECONDS = 0.3
"""Conditional writes meet at a new list this often."""
Operation = tuple[str, str, Any]


class Crowd:
    """Holds what the members share during one storm."""

    def __init__(self, run: Any, rng: Random) -> None:
        self.run, self.rng, self.family, self.began = run, rng, run.clients.new_family(), run.driver.now()
        share, count_of_names = rng.choice((0, 0.5, 0.5, 1)), rng.choice((1, 3, 10, 30))
        count_of_names = max(count_of_names, 10 * run.plan.has("crowd-singles", "crowd-latecomers"))
        names = [f"{'text' if rng.random() < share else 'list'}{at}" for at in range(count_of_names)]
        self.keys = [f"{self.family}:{{{tag}}}{name}" for name in names for tag in "abc"]
        self.forms = rng.choices(("alone", "multi", "script"), k=4)
        self.forms += ["watch"] * ("crowd-watches" in run.plan) + ["once"] * ("crowd-resends" in run.plan)
        self.local_share = rng.choice((0.1, 0.5, 0.9))
        """This share of the transactions keeps to one hash tag."""
        self.numbers, self.requests = count(10**4 * self.family), list[Request]()
        self.failed_watches, self.caches, self.forbidden = [], [], set[int]()
        self.lengths = dict[str, int]()
        """These are the lengths of the keys, as the members have last heard them."""
        self.loss: tuple[float, float] | None = None
        """A disaster may have taken the writes that were under way between these times."""
        if "crowd-rights" in run.plan:
            run.insist(lambda: ask(run.any_node(rng), f"ACL SETUSER limited on >word {RIGHTS}"), "a user is created")

    def work(self) -> None:
        def read_late(node: Any, seconds: float) -> None:
            readers.extend(self.run.driver.spawn(Member(self).read_behind_ping, node, seconds - 0.01) for _ in range(8))

        readers: list[Any] = []
        self.run.load.on_hang = read_late
        size, batches = (40, 0.12) if "crowd-throngs" in self.run.plan else (self.rng.choice((6, 12, 24)), 0.25)
        self.run.load.employ(lambda: Member(self).act, size, self.rng, batches)
        for task in readers:
            task.get()

    def pick_node(self, rng: Random) -> Any:
        nodes = [self.run.any_node(rng) for _ in range(4 if "crowd-throngs" in self.run.plan else 1)]
        return min(nodes, key=lambda node: node.id)

    def now_us(self) -> int:
        return int(self.run.driver.now() * 1e6)

    def settle(self, contents: Contents) -> None:
        run, final = self.run, lists_of(contents.families[self.family])
        appends = Appends(self.requests, final, run.excuses)
        assert not (written := self.forbidden & {*appends.places}), f"a user has written without the right: {written}"
        for each in self.requests if self.loss else ():
            if each.completed_us > self.loss[0] * 1e6 and each.invoked_us < self.loss[1] * 1e6 and not each.is_failed:
                if each.of_kind("append") and each not in appends.writes:
                    run.excuses.require("write lost in a disaster", -inf, each)
                each.completed_us, each.process = 0, next(self.numbers)
        is_patient = run.excuses.is_patient() and not (self.loss or run.plan.has("old-release", "long-faults"))
        appends.check(self.now_us(), run.skew_seconds, is_patient=is_patient)
        for request, keys, excuse in self.failed_watches:
            is_right = self.loss or appends.has_rival(request, keys) or (excuse and run.excuses.grant(excuse))
            if not is_right and appends.has_lost_rival(request, keys):
                is_right = run.excuses.grant("WATCH beside a write that a crash undid", request.invoked_us / 1e6)
            assert is_right, f"WATCH has failed without a cause: {request}"
        for each in self.caches:
            run.insist(lambda each=each: each.is_current(final), "a cache is invalidated")
            each.close()
        run.appends.events += self.requests
        run.history.adopt(contents, [self.family], self.began, None if self.loss else appends.judge_copy)


@contextmanager
def disaster(run: Any, rng: Random, lost_seconds: float) -> Iterator[None]:
    """Runs a crowd around a block that may lose the writes of the last seconds. Earlier and later ones have to stay."""
    crowds = [] if run.model.policy.startswith("allkeys") else [Crowd(run, rng)]
    for crowd in crowds if lost_seconds else ():
        crowd.loss = (inf, inf)
    with run.loaded(10, crowds):
        run.load.stir(rng)
        run.driver.sleep(lost_seconds + 0.3)
        run.load.stir(rng)
        began = run.driver.now()
        yield
        for crowd in crowds if lost_seconds else ():
            crowd.loss = (began - lost_seconds, run.driver.now())
        run.load.stir(rng)


class Session(Connection):
    """A member's connection, which may have fewer rights, read its node's replicas, or keep a cache."""

    def __init__(self, crowd: Crowd, rng: Random, node: Any = None) -> None:
        """A session at a given node is a plain one."""
        super().__init__(node or crowd.pick_node(rng))
        self.process, self.cache = next(crowd.numbers), dict[str, list[int]]()
        self.is_limited, self.is_readonly, self.is_caching = (
            not node and f"crowd-{name}" in crowd.run.plan and rng.random() < 0.3
            for name in ("rights", "snapshots", "caches")
        )
        tracking = "CLIENT TRACKING ON" + rng.choice(("", "", " BCAST" * (not self.is_limited)))
        greeting = ["AUTH limited word"] * self.is_limited + ["READONLY"] * self.is_readonly
        greeting += ["HELLO 3", tracking + rng.choice(("", " NOLOOP"))] * self.is_caching
        self.greeting = greeting
        try:
            greeting and self.ask(*greeting)
        except Unavailable:
            self.close()

    def receive(self, seconds: float | None = None) -> Any:
        while isinstance(reply := super().receive(seconds), list) and reply[:1] == [b"invalidate"]:
            self.cache = {key: value for key, value in self.cache.items() if reply[1] and key.encode() not in reply[1]}
        return reply

    def is_current(self, final: dict[str, list[int]]) -> bool:
        with suppress(Unavailable):
            self.ask("PING")
        stale = {key: value for key, value in self.cache.items() if value != final.get(key, [])}
        if stale and self.socket is not None:
            raise Unavailable(f"{self} after {self.greeting} has {short(stale)}")
        return True

    def forbids(self, operation: Operation) -> bool:
        kind, key, _ = operation
        return self.is_limited and key.endswith("secret") and (kind == "append" or "{a}" not in key)


class Member:
    def __init__(self, crowd: Crowd) -> None:
        self.crowd, self.run, self.excuses = crowd, crowd.run, crowd.run.excuses
        self.rng = rng = Random(crowd.rng.random())
        self.keys = rng.choice((crowd.keys[:3], crowd.keys[-3:], crowd.keys[-9:], crowd.keys))
        self.forms, self.session, self.read_share = rng.sample(crowd.forms, 2), None, 0.2
        if self._does("singles", 0.7):  # these seldom meet a pending write, so they can take the fast path
            self.keys, self.forms = crowd.keys, ["alone"]

    def _does(self, manner: str, chance: float) -> bool:
        return f"crowd-{manner}" in self.run.plan and self.rng.random() < chance

    def act(self, is_last: bool) -> None:
        """Sends one transaction or pipeline. A cache is often left idle, so that no later read renews it."""
        old, rng = self.session, self.rng
        if old and (is_last or old.socket is None or rng.random() < (0.3 if old.is_caching else 0.03)):
            self.crowd.caches.append(old) if old.cache else old.close()
            self.session = None
        if is_last:
            return
        self.session = self.session or Session(self.crowd, rng)
        if self.session.socket is None:
            self.run.driver.sleep(0.03)
            return
        if self._does("throngs", 0.95):
            self.run.driver.sleep(-self.run.driver.now() % MOMENT_SECONDS)
        form = rng.choice(self.forms)
        try:
            if self._does("conditions", 0.25):
                self._append_if()
            elif self._does("latecomers", 0.7):
                self._meet_queued_blocks()
            elif form == "watch":
                self._watch()
            elif form == "once":
                self._resend()
            else:
                further = rng.choices((form, "alone"), k=rng.randint(1, 4) * self._does("pipelines", 0.3))
                self._exchange([form, *further])
        except Unavailable as error:
            self.session.close()
            session = None if self.session.is_caching else self.session  # any lost node may close a cache
            self.excuses.require("lost connection", self.session.opened, error, session)

    def read_behind_ping(self, node: Any, seconds: float) -> None:
        """Sends PING, and a read some time later. A node that hangs in the turn of the first then finds both."""
        self.session, self.read_share = Session(self.crowd, self.rng, node), 1
        with closing(self.session), suppress(Unavailable):
            self.session.send(["PING"])
            self.run.driver.sleep(seconds)
            self._exchange([self.rng.choice(("alone", "alone", "multi", "script"))], is_behind_ping=True)

    def _draw(self, form: str) -> list[Operation]:
        rng, tag = self.rng, self.rng.randrange(3)
        own = self.keys[tag::3] if rng.random() < self.crowd.local_share else self.keys
        if form not in ("watch", "once") and rng.random() < (0.6 if self.session.is_readonly else self.read_share):
            keys = rng.sample(own, min(len(own), rng.choice((1, 2, 3, 9))))
            keys = [key for key in keys if "text" in key or form != "alone"] or keys[:1]
            return [("r", key, None) for key in keys]
        keys = [self.crowd.keys[tag]] * (rng.random() < 0.6) + rng.choices(own, k=rng.choice((1, 1, 2)))
        if self._does("rights", 0.6 if self.session.is_limited and form == "script" else 0.05):
            keys.append(rng.choice(own).partition("}")[0] + "}secret")
        keys = keys[-1:] if form == "alone" else keys
        return [("r", key, None) if rng.random() < 0.25 else ("append", key, next(self.crowd.numbers)) for key in keys]

    def _invoke(self, form: str, operations: list[Operation]) -> Request:
        """Records a request. It has a process of its own until its reply comes, because it may take effect late."""
        session, crowd = self.session, self.crowd
        allowed = [each for each in operations if not session.forbids(each)]
        crowd.forbidden.update(each[2] for each in operations if session.forbids(each))
        request = Request(next(crowd.numbers), allowed, crowd.now_us(), form=form, connection=session)
        request.is_stale = session.is_readonly and not request.of_kind("append")
        request.lost_session = 0 if form == "once" else session.process
        crowd.requests.append(request)
        return request

    def _words(self, form: str, operations: list[Operation], declared: int = 0) -> list[Any]:
        commands = list(map(_command, operations))
        keys = [words[1] for words in commands]
        if form == "alone":
            return commands if len(commands) == 1 else [[b"MGET", *keys]]
        if form != "script":
            return ["MULTI", *commands, "EXEC"]
        keys = keys[: declared or self.rng.choice((0, 1, 1, 2, 9, 9))]
        name = b"EVAL_RO" if all(each[0] == "r" for each in operations) and self.rng.random() < 0.7 else b"EVAL"
        arguments = [word for each in commands for word in (b"%d" % len(each), *each)]
        return [[name, SCRIPT, b"%d" % len(keys), *keys, *arguments]]

    def _exchange(self, forms: list[str], *, is_behind_ping: bool = False) -> None:
        session, drawn = self.session, [(form, self._draw(form)) for form in forms]
        sent = [(self._invoke(*each), each[1], self._words(*each)) for each in drawn]
        session.send([each for _, _, words in sent for each in words], "segments" in self.run.plan and self.rng)
        if self._does("vanishes", 0.1):
            self.run.driver.sleep(self.rng.choice((0.001, 0.01, 0.5)) * self.rng.random())
            session.close()
            return
        if is_behind_ping:
            session.receive()
        for request, operations, words in sent:
            replies = [session.receive() for _ in words]
            if request.form == "alone" and len(operations) == 1 and not isinstance(replies[0], Error):
                replies = [replies]
            self._complete(request, operations, replies)
        if request.lengths and self._does("waits", 0.2):
            self._wait_for_replicas(*request.of_kind("append")[-1])
        if request.is_given_up and (written := request.of_kind("append")):
            self._try_to_overtake(written[-1][0])

    def _try_to_overtake(self, key: str) -> None:
        """Appends to one key of a write that got UNKNOWN, while that write may still wait for its other keys."""
        other = self.rng.choice([each for each in self.keys if each != key])
        self._exchange_one(self.rng.choice(("multi", "script")), [key, other][: self.rng.choice((1, 2, 2))])

    def _append(self, key: str, form: str, words_of: Callable[[bytes], list[bytes]] | None = None) -> None:
        """Appends to one key, by other words if they are given. With the reply 0, the element must never appear."""
        operations = [("append", key, value := next(self.crowd.numbers))]
        request = self._invoke(form, operations)
        self.session.send([words_of(b"%d" % value)] if words_of else self._words(form, operations))
        if (reply := self.session.receive()) == 0:
            request.completed_us, request.is_failed = self.crowd.now_us(), True
            self.run.succeeded["refused conditions"] += 1
        else:
            self._complete(request, operations, [reply if isinstance(reply, Error) else [reply]])

    def _append_if(self) -> None:
        """Sends a write whose condition may come true soon after it was refused. A late copy would then show."""
        crowd, rng = self.crowd, self.rng
        fresh = f"{crowd.family}:{{{rng.choice('ab')}}}list-{int(self.run.driver.now() / FRESH_SECONDS)}"
        if rng.random() < 0.5:
            name = rng.choice((b"RPUSH", b"RPUSHX", b"RPUSHX", b"RPUSHX"))
            self._append(fresh, "alone", lambda value: [name, fresh.encode(), value])
        else:
            key = rng.choice([fresh, *(each for each in self.keys[:3] if "list" in each)])
            length = b"%d" % (crowd.lengths.get(key, 0) + rng.choice((0, 1, 1, 2, 3)))
            self._append(key, "script", lambda value: [b"EVAL", APPEND_IF, b"1", key.encode(), length, value])

    def _meet_queued_blocks(self) -> None:
        """Sends a block over two shards, a script that waits behind those and then writes a key that it has not
        declared, or a single write whose timestamp overtakes them. A row may be captured in between."""
        crowd, rng, tag = self.crowd, self.rng, self.rng.randrange(3)
        if (form := rng.choices(("multi", "script", "alone"), (1, 1, 3))[0]) == "alone":
            self._append(rng.choice(crowd.keys[6:]), form)
            return
        keys = rng.sample(crowd.keys[:3], 2) if form == "multi" else [crowd.keys[tag], crowd.keys[3 + tag]]
        self._exchange_one(form, keys)

    def _exchange_one(self, form: str, keys: list[str]) -> None:
        """Appends to some keys in a block, or in a script that declares only the first."""
        operations = [("append", key, next(self.crowd.numbers)) for key in keys]
        request, words = self._invoke(form, operations), self._words(form, operations, declared=1)
        self.session.send(words)
        self._complete(request, operations, [self.session.receive() for _ in words])

    def _complete(self, request: Request, operations: list[Operation], replies: list[Any]) -> None:
        """Notes an outcome. The last reply is an error, or has a result for each operation."""
        session, sent, last = self.session, request.invoked_us / 1e6, replies[-1]
        request.lost_session = 0
        for key, _ in request.of_kind("append"):
            session.cache.pop(key, None)
        if isinstance(last, Error) and last.code == "UNKNOWN":
            self.excuses.require("UNKNOWN", sent, request)
            request.is_given_up = "old-release" not in self.run.plan and not self.crowd.loss
            session.is_caching = False  # under NOLOOP, a late write sends no invalidation
            return
        request.completed_us, request.process = self.crowd.now_us(), session.process
        if not isinstance(last, list):
            is_denied = "NOPERM" in repr(replies) and session.is_limited and "secret" in repr(operations)
            request.is_failed = is_denied or any(self.excuses.is_refusal(each, sent, session) for each in replies)
            assert request.is_failed, f"a transaction failed: {replies}: {request}"
            return
        request.operations = []
        for (kind, key, value), result in zip(operations, last, strict=True):
            if session.forbids((kind, key, value)):
                assert isinstance(result, Error), f"a user has used a key without the right: {key}: {request}"
                self.run.succeeded["denials"] += 1
            elif isinstance(result, Error):
                assert self.excuses.is_refusal(result, sent, session), f"a command failed: {result}: {request}"
            elif kind == "append":
                request.operations.append((kind, key, value))
                request.lengths[value] = self.crowd.lengths[key] = result
                session.cache.pop(key, None)
            else:
                request.operations.append((kind, key, elements(result)))
                if session.is_caching and request.form in ("alone", "multi"):
                    session.cache[key] = elements(result)
        if request.form == "script":  # it leaves the snapshot only for a write that is not refused
            request.is_stale = session.is_readonly and not request.of_kind("append")
        self.run.succeeded["crowd"] += 1

    def _watch(self) -> None:
        """Reads what it watches, and appends in a block. If that commits, all of it is one transaction."""
        session, rng = self.session, self.rng
        keys = rng.sample(self.keys, rng.choice((1, 1, 2)))
        reads = [("r", key, None) for key in keys]
        writes = [("append", rng.choice(keys + self.keys[:3]), next(self.crowd.numbers)), *self._draw("watch")[1:]]
        request = self._invoke("watch", reads + writes)
        sent = request.invoked_us / 1e6
        session.send([f"WATCH {' '.join(keys)}", *map(_command, reads)])
        replies = [session.receive() for _ in range(1 + len(reads))]
        if errors := [each for each in replies if isinstance(each, Error)]:
            self._complete(request, reads, errors)
            session.close()
            return
        self.run.driver.sleep(rng.choice((0, 0, 0.01, 0.01, 1.5)) * rng.random())
        session.send(words := self._words("multi", writes))
        *queued, last = [session.receive() for _ in words]
        if last is None:
            request.completed_us, request.is_failed = self.crowd.now_us(), True
            self.crowd.failed_watches.append((request, keys, self.excuses.of_watch(sent)))
        else:
            self._complete(request, reads + writes, [*queued, last if isinstance(last, Error) else replies[1:] + last])

    def _resend(self) -> None:
        """Sends a guarded block through several nodes, also while a copy still runs. Some blocks have to fail."""
        rng, must_fail = self.rng, self.rng.random() < 0.25
        operations = [("append", key, next(self.crowd.numbers)) for key in rng.sample(self.keys, 2)]
        request, answers = self._invoke("once", operations), []
        request.connection = request.process  # no other request shares its connections
        request.is_failed, sent = must_fail, request.invoked_us / 1e6
        guards = [f"MAKO ONCE {{{rng.choice('abc')}}}once{request.process} 100000", "MAKO ATOMIC"]
        first, second = map(_command, operations)
        if rng.random() < 0.2:  # a script appends to a key that it does not declare
            second = [b"EVAL", b"return redis.call(unpack(ARGV))", b"0", *second]
        words = ["MULTI", *guards, first, second, *[f"INCR {operations[0][1]}"] * must_fail, "EXEC"]
        for _ in range(rng.choice((2, 2, 4))):
            with closing(Connection(self.run.any_node(rng))) as connection, suppress(Unavailable):
                connection.send(words)
                patience = rng.choice((None, None, rng.uniform(0.001, 0.02)))
                replies = [connection.receive(patience) for _ in words]
                if ... in replies:
                    continue
                if not isinstance(last := replies[-1], Error):
                    answers.append(last)
                    request.completed_us = request.completed_us or self.crowd.now_us()
                elif last.code == "UNKNOWN":
                    self.excuses.require("UNKNOWN", sent, request)
                elif not any(self.excuses.is_refusal(each, sent) for each in replies):
                    assert must_fail and "(incr) failed" in last.text, f"a transaction failed: {last}: {request}"
        if answers and not self.crowd.loss:
            assert not must_fail, f"an atomic block has an error: {answers}"
            is_once = sum(each[0] for each in answers) <= 1 and all(each[1:] == answers[0][1:] for each in answers)
            assert is_once, f"a guarded block has run twice: {answers}: {request}"
            request.lengths = {value: length for (_, _, value), length in zip(operations, answers[0][2:], strict=True)}

    def _wait_for_replicas(self, key: str, value: int) -> None:
        """If WAIT counts all other nodes, each of them has to show the write.

        WAIT always counts a majority, so with two nodes only the client's own node is known to show it.
        """
        nodes = list(self.run.driver.nodes)
        self.session.send([f"WAIT {len(nodes) - 1} {self.rng.choice((5, 300))}"])
        if self.session.receive() == len(nodes) - 1 and nodes == self.run.driver.nodes:
            with suppress(Unavailable):
                node = self.rng.choice(nodes if len(nodes) > 2 else [self.session.node])
                found = elements(ask(node, "READONLY", _command(("r", key, None))))
                assert value in found or self.crowd.loss, f"WAIT has counted a late replica: node {node.id}, {value}"
                self.run.succeeded["WAIT"] += 1


def _command(operation: Operation) -> list[bytes]:
    kind, key, value = operation
    if "text" in key:
        return (f"GET {key}" if kind == "r" else f"APPEND {key} {value},").encode().split()
    return (f"LRANGE {key} 0 -1" if kind == "r" else f"RPUSH {key} {value}").encode().split()
