"""The clients send batches of transactions in every form, and hand the replies to the history.

A client owns one family of keys at a time. When a reply is lost, that family rests until the faults are over, and the
client takes another. A batch with a command on all keys waits until it is the only one.
"""

from contextlib import closing, suppress
from hashlib import sha1

from makoredis.commands.table import TABLE
from tests.swarm.commands import Commands, uses_all_keys
from tests.swarm.connection import Connection, Unavailable, ask
from tests.swarm.contents import DEFINITIONS, Contents
from tests.swarm.history import Transaction
from tests.swarm.model import ANY, is_random_write, name_of
from tests.swarm.replies import Error, elements_of
from tests.swarm.scenes import BLOCK_SECONDS, FRAMES, TOUCHES, draw_wait, expand

FORMS = ("multi", "watch", "atomic", "once", "script", "undeclared-script", "function")
HABITS = dict.fromkeys(FORMS, 0.25) | {"pipelines": 0.5, "races": 0.4, "expiry": 0.25, "replica-reads": 0.2}
HABITS |= {"saves": 0.5, "segments": 0.5, "user": 0.25}
HABITS |= {"resp3": 0.2, "exact-replies": 0.25, "deep-pipelines": 0.15, "silence": 0.12, "half-close": 0.12}
HABITS |= {"wakes": 0.15, "frames": 0.1}
"""These rows say how commands are sent. Each has its chance."""
SCRIPT = b"""
local replies, at = {}, 1
while ARGV[at] do
  replies[#replies + 1] = redis.pcall(unpack(ARGV, at + 1, at + ARGV[at]))
  at = at + ARGV[at] + 1
end
return replies
"""
LIBRARY = b"""#!lua name=clients
local function run(KEYS, ARGV) %b end
redis.register_function('run', run)
redis.register_function{function_name='run_RO', callback=run, flags={'no-writes'}}
""" % SCRIPT  # fmt: skip
CHANGES = {
    "libraries": ("FUNCTION LOAD REPLACE <library>", "FUNCTION DELETE l1|l2"),
    "search": ("FT.CREATE i|j SCHEMA text TEXT n NUMERIC tag TAG", "FT.DICTADD|FT.DICTDEL words red|reed"),
}
"""These changes of definitions are also made in a storm."""
STALE_SECONDS = 12
CLIENTS_MAX = 8
BUSY_BATCHES_MAX = 60
DEPTHS = (8, 12, 40)
TOUCH_SECONDS = 0.02
"""A simulated node knows this much later that an absolute deadline has passed, unless it hangs within a turn."""


def row_of(words):
    return TABLE[name_of(words)]


def is_write(transaction):
    return any(row_of(words).is_write for words in transaction.commands)


def may_block(transaction):
    return transaction.form == "alone" and "blocking" in row_of(transaction.commands[0]).flags


def is_plain(transaction):
    """Returns whether the model can run a transaction without its replies, and beside other families."""
    return not any(is_random_write(words) or uses_all_keys(name_of(words)) for words in transaction.commands)


def own_keys(pipeline):
    """Returns the keys of a pipeline, or none if it may use others than it names."""
    commands = [words for each in pipeline for words in each.commands]
    rows = [*map(row_of, commands)]
    is_named = all(row.key_specs and row.names_all_keys and row.group != "timeseries" for row in rows)
    is_named &= all(each.form in ("alone", "multi", "watch", "atomic") for each in pipeline)
    return [key for row, words in zip(rows, commands) for key in row.keys(words)] if is_named else []


def ends_watches(words):
    """As in Redis, PFCOUNT stores its estimate in the key."""
    return row_of(words).is_write or name_of(words) == "PFCOUNT"


class Clients:
    """Holds what the clients of a run share."""

    def __init__(self, run):
        self.run = run
        self.family_count, self.free_families = 1, [1]
        self.unsettled = []
        """These batches wait for the next rest, each with its families."""
        self.active_count, self.is_exclusive = 0, False
        self.are_indexes_stale = self.has_new_indexes = False
        self.all = [Client(run, self, number) for number in range(CLIENTS_MAX)]

    def work(self):
        """Runs some clients during one storm. While all of them wait for replies, each burst adds another one."""
        run, tasks = self.run, []
        counts = (1, 2) if "chase" in run.plan and "crowd" in run.plan else (1, 3, 4, 6)

        def add():
            if len(tasks) < CLIENTS_MAX and all(each.is_stuck() for each in self.all[: len(tasks)]):
                tasks.append(run.driver.spawn(self.all[len(tasks)].work))

        tasks += [run.driver.spawn(each.work) for each in self.all[: run.rng.choice(counts)]]
        run.load.on_burst.append(add)
        for task in tasks:
            task.get()

    def take_family(self):
        return self.free_families.pop(0) if self.free_families else self.new_family()

    def new_family(self):
        self.family_count += 1
        return self.family_count

    def families(self):
        return list(range(DEFINITIONS, self.family_count + 1))

    def resolve(self, history, contents):
        for batch, families in self.unsettled:
            history.resolve(batch, families, contents)
        self.unsettled, self.free_families = [], self.families()[1:]
        self.is_exclusive = self.are_indexes_stale = self.has_new_indexes = False


class Client:
    def __init__(self, run, shared, number):
        self.run, self.shared, self.plan, self.driver = run, shared, run.plan, run.driver
        self.rng = run.plan.rng(f"client {number}")
        self.evicts = run.model.policy != "noeviction"
        self.forms = [*filter(self.plan.has, FORMS), "alone"]
        self.excuses = run.excuses
        self.family, self.connections, self._busy_since = None, {}, None
        self.commands = Commands(run.plan, number)

    def work(self):
        """Sends batches until the storm ends."""
        self.family = self.shared.take_family()
        while self.run.load.pause(self.rng):
            while self.shared.is_exclusive and self.run.load.is_on:
                self.driver.sleep(0.01)
            self._busy_since = began = self.driver.now()
            if not self.shared.is_exclusive:
                self._act()
            self._busy_since = None
            if self.driver.now() - began < 0.0001:  # it has reached no node
                self.driver.sleep(0.03)
        self.disconnect()

    def narrow_to_one_key(self):
        """Takes a family, and returns the one key of it that `write_while` uses."""
        self.family, self.has_filled = self.shared.take_family(), False
        self._fill = self.commands.focus_on_one_collection(self.family)
        return self._fill[0][1]

    def write_while(self, condition):
        """Fills the key, also in a second database, and keeps changing it until a reply is lost."""
        shared, family, databases = self.shared, self.family, sorted({*self.commands.databases})[:2]
        fills = [[[Transaction(db, [*self._fill], "multi")]] for db in databases]
        share = self.rng.choice((0.05, 0.2, 0.7))  # these commands may replace the value, whose copy then begins again
        for _ in range(BUSY_BATCHES_MAX):
            self.run.wait(lambda: not shared.is_exclusive, 0.5, 0.01)
            if shared.is_exclusive or self.family != family or not condition() or self.driver.is_over_budget():
                break
            db, shared.active_count = self.rng.choice(databases), shared.active_count + 1
            commands = [self.rng.choice(self._fill), self.commands.draw(family)][: 1 + (self.rng.random() < share)]
            is_random = is_random_write(commands[-1])
            self._send_batch(fills.pop() if fills else [[Transaction(db, commands[-1 * is_random :], "multi")]])
            shared.active_count, self.has_filled = shared.active_count - 1, not fills
            self.driver.sleep(self.rng.uniform(0, self.rng.choice((0.02, 0.1, 0.2))))  # the copy can catch up
        self.disconnect()

    def is_stuck(self):
        return self._busy_since is not None and self.driver.now() - self._busy_since > 0.1

    def define(self):
        """Changes functions and indexes. A node that is cut off may use the old ones, so this is done at rest."""
        commands = self.commands
        if "user" in self.plan:  # a user that lacks any right takes other paths, above all with scripts
            rules = f"ACL SETUSER client reset on >word ~* &* +@all {self.rng.choice(('-debug', '-lolwut'))}"
            self.run.insist(lambda: ask(self.run.any_node(self.rng), rules), "a user is created")
        lines = self.rng.choices(commands.definitions, k=6) if commands.definitions else []
        own = [[b"FUNCTION", b"LOAD", b"REPLACE", LIBRARY]] * ("function" in self.plan)
        self.send_at_rest(0, [*(commands.expand(line, 1) for line in lines), *own])

    def send_at_rest(self, db, commands):
        for words in commands:
            if not self._settle(self._exchange([Transaction(db, [words])], 0), self.shared.families()):
                self.shared.is_exclusive = True
                break
        self.disconnect()

    def send_alone(self, db, commands):
        """Sends some commands in any form, while no other client does anything."""
        form = self.rng.choice([*self.forms, *["alone"] * len(self.forms)])
        self.shared.active_count += 1
        self._send_batch([[Transaction(db, [words], form) for words in commands]])
        self.shared.active_count -= 1

    def check_indexes(self):
        """An index is a copy too, so it has to find what the model's does. No other client may be writing."""
        if "search" in self.plan and not (self.shared.are_indexes_stale or self.evicts):
            searches = [f"FT.SEARCH i {query} NOCONTENT LIMIT 0 10000".encode().split() for query in ("*", "red")]
            self._settle(self._exchange([Transaction(0, [each]) for each in searches], 0), self.shared.families())

    def disconnect(self):
        while self.connections:
            self.connections.popitem()[1].close()

    def _act(self):
        shared, chance, db = self.shared, self.rng.random(), self.rng.choice(self.commands.databases)
        if self.rng.random() < 0.03:
            self.commands.refocus()
        shared.active_count += 1
        if "expiry" in self.plan and chance < 0.08:
            self._expire(db)
        elif "replica-reads" in self.plan and chance > 0.9:
            self._read_replica(db)
        elif 0.3 < chance < 0.35 and self is shared.all[0] and self.plan.has("libraries", "search"):
            self._change_definition()
        elif "wakes" in self.plan and 0.5 < chance < 0.6 and not self.evicts:
            self._wait_and_wake(db)
        elif 0.4 < chance < 0.44:
            self.run.check_time(self._connection(0))
        else:
            self._send_batch(self._draw_batch(db))
        shared.active_count -= 1

    def _draw_batch(self, db):
        """Returns the pipelines of several connections."""
        rng = self.rng
        if "deep-pipelines" in self.plan and rng.random() < 0.15:
            forms = rng.choices(("alone", "multi", "script"), (10, 1, 1), k=rng.choice(DEPTHS))
            if pipeline := [*filter(is_plain, (self._draw_transaction(db, form) for form in forms))]:
                return [pipeline]
        width = rng.choice((1, 1, 2, 3)) if "races" in self.plan else 1
        lengths = [rng.randint(1, 5 // width) if "pipelines" in self.plan else 1 for _ in range(width)]
        pipelines = [[self._draw_transaction(db) for _ in range(length)] for length in lengths]
        for each in (each for pipeline in pipelines for each in pipeline):
            for words in filter(is_random_write, each.commands):  # alone, its key tells what a lost reply was
                return [[Transaction(db, [words], each.form)]]
        return pipelines

    def _draw_transaction(self, db, form=None):
        form, commands = form or self.rng.choice(self.forms), self.commands
        if "frames" in self.plan and not self.evicts and self.rng.random() < 0.06:
            words = [b"SET", b"%d:framed" % self.family, b"%d" % self.rng.getrandbits(30)]
            return Transaction(db, [words], self.rng.choice([*FRAMES]))
        count = 1 if form == "alone" else self.rng.choices((1, 2, 4, 12, 50), (10, 15, 10, 10, 1))[0]
        drawn = [commands.draw(self.family) for _ in range(count)]
        if 1 < count < 50 and self.rng.random() < 0.2:  # a command that comes twice may hide what is in between
            drawn += drawn[-2::-1]
        return Transaction(db, drawn, form)

    def _send_batch(self, pipelines):
        shared, families = self.shared, [self.family]
        names = [name_of(words) for pipeline in pipelines for each in pipeline for words in each.commands]
        is_flush = any(name.startswith("FLUSH") for name in names)
        if is_wide := any(map(uses_all_keys, names)):
            shared.is_exclusive = True
            if shared.unsettled or not self.run.wait(lambda: shared.active_count == 1, 0.5, 0.002) or shared.unsettled:
                shared.is_exclusive = False
                return
            families = shared.families()
            shared.are_indexes_stale |= is_flush
        for pipeline in pipelines:
            for each in pipeline:
                rivals = [rival for other in pipelines if other is not pipeline for rival in other]
                each.has_rival = any(ends_watches(words) for rival in rivals for words in rival.commands)
                self._prepare(each, is_wide=is_wide)
        tasks = [self.driver.spawn(self._exchange, each, at, len(pipelines) == 1) for at, each in enumerate(pipelines)]
        if self._settle([each for task in tasks for each in task.get()], families) and is_wide:
            self.check_indexes()
            shared.is_exclusive = False
        if is_flush and shared.has_new_indexes and self.plan.has("nodes", "workers", "grow"):
            self._leave([], [DEFINITIONS])  # a late node drops only the indexes that it knows
        if "saves" in self.plan and self.rng.random() < (0.7 if is_wide else 0.05):
            with suppress(Unavailable):  # the next commands meet the beginning of a checkpoint
                self._connection(0).ask("BGREWRITEAOF")

    def _settle(self, batch, families):
        batch = [each for each in batch if each.commands and (each.replies is not None or is_write(each))]
        if all(each.replies is not None for each in batch) and self.run.history.settle(batch, families, self._read):
            return True
        self._leave(batch, families)
        return False

    def _leave(self, batch, families):
        self.shared.unsettled.append((batch, families))
        if self.family in families:
            self.family = self.shared.take_family()

    def _read(self, names):
        with suppress(Unavailable):
            if all(db >= 0 for db, _ in names):
                return self._connection(0).read(names, Contents(self.run.model.start_ms))

    def _connection(self, number):
        old = self.connections.get(number)
        if old is None or old.socket is None or self.rng.random() < 0.05:
            if old is not None:
                old.close()
            self.connections[number] = Connection(self.run.any_node(self.rng), keeps_bytes="exact-replies" in self.plan)
            if "user" in self.plan and self.rng.random() < 0.7:
                with suppress(Unavailable):
                    self.connections[number].ask("AUTH client word")
                    self.run.succeeded["user"] += 1
        return self.connections[number]

    # -- forms

    def _prepare(self, transaction, *, is_wide=False):
        """Gives a transaction a form that its commands allow. With eviction, it first asks which keys are left."""
        rows, form = [row_of(words) for words in transaction.commands], transaction.form
        if self.evicts:
            transaction.commands = [*self._probes(transaction), *transaction.commands]
        has_keys = not is_wide and all(row.key_specs for row in map(row_of, transaction.commands))
        if (
            (form in ("atomic", "once", "watch") and not has_keys)
            or (form in FORMS[4:] and any("noscript" in row.flags for row in rows))
            or (form == "function" and b"clients" not in self.run.model.space.libraries)
            or (form in ("alone", "watch") and self.evicts)
        ):
            transaction.form = "multi"
        elif form == "watch" and not is_random_write(transaction.commands[0]) and rows[0].is_write:
            transaction.commands.insert(0, [b"TYPE", rows[0].keys(transaction.commands[0])[0]])
        if "silence" in self.plan and transaction.form in ("alone", "multi") and self.rng.random() < 0.15:
            transaction.is_silent = is_plain(transaction) and not (self.evicts or may_block(transaction))

    def _probes(self, transaction):
        names = [name_of(words) for words in transaction.commands]
        keys = [key for words in transaction.commands for key in row_of(words).keys(words) if key != b"nobody"]
        if any(name.startswith(("SORT", "TS.", "RENAME")) for name in names):
            keys += [key for _, key in self.run.model.families.get(self.family, {})]
        probes = [[b"EXISTS", key] for key in dict.fromkeys(keys)]
        if {"MOVE", "COPY", "SWAPDB"}.isdisjoint(names):
            return probes
        databases = [*sorted({1, *self.commands.databases} - {transaction.db}), transaction.db]
        return [words for db in databases for words in ([b"SELECT", b"%d" % db], *probes)]

    def _requests(self, transaction):
        rng, commands = self.rng, transaction.commands
        keys = list(dict.fromkeys(key for words in commands for key in row_of(words).keys(words)))
        if frame := FRAMES.get(transaction.form):
            return expand(rng, frame.requests, KEY=keys, NONE=[keys[0] + b"-none"], **{"*": commands[0]})
        match transaction.form:
            case "alone":
                return commands
            case "watch" if not ends_watches(commands[0]) and row_of(commands[0]).names_all_keys:
                return [[b"WATCH", *keys], commands[0], "MULTI", *commands[1:], "EXEC"]
            case "multi" | "watch":
                transaction.form = "multi"
                return ["MULTI", *commands, "DISCARD", "UNWATCH"] * (rng.random() < 0.05) + ["MULTI", *commands, "EXEC"]
            case "atomic":
                return ["MULTI", rng.choice(("MAKO ATOMIC", [b"MAKO.ATOMIC", keys[0]])), *commands, "EXEC"]
            case "once":
                guard = f"{rng.choice(('MAKO ONCE', 'MAKO.ONCE'))} once{rng.getrandbits(60)} 100000"
                return ["MULTI", "PING" if self.plan["once"] == "no" else guard, *commands, "EXEC"]
        if transaction.form == "undeclared-script":
            keys = rng.sample(keys, min(len(keys), rng.choice((0, 1, 1, 2))))
        rest = [b"%d" % len(keys), *keys, *(word for words in commands for word in (b"%d" % len(words), *words))]
        is_read = all("readonly" in row.flags and "may_replicate" not in row.flags for row in map(row_of, commands))
        suffix = b"_RO" * is_read
        if transaction.form == "function":
            return [[b"FCALL" + suffix, b"run" + suffix, *rest]]
        if rng.random() < 0.2:
            return [[b"SCRIPT", b"LOAD", SCRIPT], [b"EVALSHA" + suffix, sha1(SCRIPT).hexdigest().encode(), *rest]]
        return [[b"EVAL" + suffix, SCRIPT, *rest]]

    def _exchange(self, pipeline, number, is_alone=False):
        """Sends transactions on one connection, and returns those that were sent."""
        connection, now, rng = self._connection(number), self.driver.now, self.rng
        is_guarded = any(each.form == "once" for each in pipeline)  # a stored reply keeps its protocol
        try:
            connection.select(pipeline[0].db)
            if is_guarded and connection.protocol != 2:
                connection.ask("HELLO 2")
                connection.protocol = 2
        except Unavailable:
            connection.close()
            return []
        requests = [self._requests(each) for each in pipeline]
        switches = "resp3" in self.plan and not is_guarded
        hellos = [[f"HELLO {rng.choice('233')}"] if switches and rng.random() < 0.2 else [] for _ in pipeline]
        words = []
        for at, each in enumerate(pipeline):
            each.connection, each.number, each.sent = connection, at, now()
            words += hellos[at] + (self._silenced(requests[at]) if each.is_silent else requests[at])
        connection.send(words, "segments" in self.plan and rng, own_keys(pipeline) if is_alone else ())
        if is_last := "half-close" in self.plan and rng.random() < 0.1 and not any(map(may_block, pipeline)):
            connection.shut_down()
        self._hear(connection, pipeline, hellos, requests)
        if is_last and connection.socket is not None:
            with suppress(Unavailable):
                raise AssertionError(f"a reply came for nothing: {connection.receive()}: {pipeline}")
            self.run.succeeded["half-close"] += 1
        if len(pipeline) == 1 and pipeline[0].form == "once":
            self._repeat(pipeline[0], requests[0])
        self.run.note_requests(connection.node, pipeline)
        return pipeline

    def _silenced(self, requests):
        """Returns requests that get only one reply, behind the last one."""
        if len(requests) == 1 and self.rng.random() < 0.5:
            return ["CLIENT REPLY SKIP", *requests, "ECHO OK"]
        return ["CLIENT REPLY OFF", *requests, "CLIENT REPLY ON"]

    def _hear(self, connection, pipeline, hellos, requests):
        """Takes the replies of a pipeline. Of the writes whose replies are lost, only the first ones may have run."""
        at, sent = 0, pipeline[0].sent
        try:
            for at, each in enumerate(pipeline):
                if hellos[at] and not self.excuses.is_refusal(hello := connection.receive(), sent, connection):
                    assert not isinstance(hello, Error), f"HELLO has failed: {hello}"
                    connection.protocol = int(hellos[at][0][-1])
                each.protocol = connection.protocol
                if each.is_silent:
                    self._take_silence(each, connection)
                elif each.form in FRAMES:
                    self._take_framed(each, [connection.receive() for _ in requests[at]])
                else:
                    self._take(each, [connection.receive() for _ in requests[at]], connection.encoded)
        except Unavailable:
            is_waiting = any(each.is_waiting for each in pipeline)  # in an outage, a blocked client is disconnected
            excuse = "lost connection" if is_waiting else "closed connection"
            self.excuses.require(excuse, connection.opened, pipeline, connection)
            lost, before = [*filter(is_write, pipeline[at:])], None
            for each in lost if len(lost) > 1 and not self.excuses.grant("unseen refusal", sent, connection) else ():
                each.follows = before
                before = each if each.form in ("alone", "multi", "script") and not may_block(each) else before

    def _take_framed(self, transaction, replies):
        frame, sent, connection = FRAMES[transaction.form], transaction.sent, transaction.connection
        if any(isinstance(each, Error) and each.code == "UNKNOWN" for each in replies):
            self.excuses.require("UNKNOWN", sent, transaction, connection)
        elif not any(self.excuses.is_refusal(each, sent, connection) for each in replies):
            is_right = all(replies[at] == (text and Error(text)) for at, text in frame.outcomes.items())
            assert is_right, f"a reply is wrong: {replies}: {transaction}"
            self.run.succeeded["frames"] += 1
        transaction.form = "alone"
        self._take(transaction, [replies[frame.requests.split("; ").index("*")]])

    def _take_silence(self, transaction, connection):
        if (reply := connection.receive()) != b"OK":
            if not self.excuses.is_refusal(reply, transaction.sent, connection):
                assert isinstance(reply, Error) and reply.code == "UNKNOWN", f"a silent command has replied: {reply}"
                # ECHO shares the fate of its batch.
                self.excuses.require("UNKNOWN", transaction.sent, transaction, connection)
            connection.close()  # nobody knows how many replies follow
            raise Unavailable
        if not self.excuses.grant("unseen refusal", transaction.sent, connection):
            transaction.replies, transaction.answered = [ANY] * len(transaction.commands), self.driver.now()
            self.run.succeeded["silence"] += 1

    def _repeat(self, transaction, requests):
        """Resends a block under MAKO ONCE. A late copy must find the record, so nothing is flushed until the rest."""
        while transaction.replies is None and self.run.load.is_on:
            self.shared.unsettled.append(([], []))
            self.driver.sleep(0.1)
            with closing(Connection(self.run.any_node(self.rng))) as connection, suppress(Unavailable):
                connection.select(transaction.db)
                self._take(transaction, [connection.ask(*requests)])

    def _take(self, transaction, replies, encoded=None):
        """Notes the outcome of a transaction, and removes its commands that were refused."""
        last, form, commands, sent = replies[-1], transaction.form, transaction.commands, transaction.sent
        if isinstance(last, Error) and last.code == "UNKNOWN":
            self.excuses.require("UNKNOWN", sent, transaction, transaction.connection)
            return
        transaction.answered = self.driver.now()
        is_guarded = form in ("atomic", "once")
        if form == "alone":
            is_late = transaction.answered - transaction.sent > 1 and b"0.01" in commands[0]  # it may block
            is_unserved = is_late and last is None and self.excuses.grant("pop that timed out unserved", sent)
            results = [] if is_unserved else replies
        elif isinstance(last, list):
            results = last[is_guarded:]
            assert form != "atomic" or "Error(text" not in repr(last), f"an atomic block has an error: {transaction}"
            if form == "watch":
                results.insert(0, replies[1] if replies[0] == b"OK" else ANY)
        elif self._has_cause(transaction, replies):
            results = []
        else:
            assert form == "atomic" and last.code == "EXECABORT", f"a transaction failed: {last}: {transaction}"
            transaction.is_aborted, transaction.replies = True, [last]
            return
        connection = transaction.connection
        places = [at for at, reply in enumerate(results) if not self.excuses.is_refusal(reply, sent, connection)]
        assert len(results) in (0, len(commands)), f"replies are missing: {transaction}"
        kept = [(commands[at], results[at]) for at in places]
        if encoded and kept and form not in FORMS[4:] and not (last is None and may_block(transaction)):
            parts = [encoded] if form == "alone" else [None, *elements_of(encoded)][-len(commands) :]
            transaction.encoded = [parts[at] for at in places]
        transaction.commands = [words for words, _ in kept]
        transaction.replies = [ANY if self._is_open(name_of(words), form) else reply for words, reply in kept]
        self.run.succeeded.update(name_of(words) for words, reply in kept if not isinstance(reply, Error))
        self.run.succeeded[form] += bool(kept) and form in FORMS  # `alone` is also an action

    def _has_cause(self, transaction, replies):
        """Returns whether a block or a script has failed as a whole for a reason outside its commands."""
        excuses, last = self.excuses, replies[-1]
        if any(excuses.is_refusal(each, transaction.sent, transaction.connection) for each in replies):
            return True
        if last is None:
            excuse = excuses.of_watch(transaction.sent)
            is_right = transaction.form == "watch" and (transaction.has_rival or (excuse and excuses.grant(excuse)))
            assert is_right, f"WATCH has failed without a cause: {transaction}"
            return True
        if transaction.form == "once":
            return "MAKO ONCE stores" in last.text and excuses.grant("replies too long to store")
        return transaction.form == "atomic" and last.code == "EXECABORT" and excuses.grant("reply under eviction")

    def _is_open(self, name, form):
        """Returns whether a reply depends on something that the model does not know."""
        grant, is_search = self.excuses.grant, TABLE[name].group == "search"
        return (
            ((name, form) == ("SCAN", "alone") and grant("SCAN in a race"))  # it reads one shard after the other
            or (name == "DBSIZE" and grant("DBSIZE with other keys"))
            or (is_search and grant("search in a changing index"))
            or ((is_search or (uses_all_keys(name) and not TABLE[name].is_write)) and grant("reply under eviction"))
        )

    # -- other habits

    def _change_definition(self):
        """Changes an index, or a library that no client calls. After a lost reply they rest, like any family."""
        if not any(DEFINITIONS in families for _, families in self.shared.unsettled):
            line = self.rng.choice([line for row, lines in CHANGES.items() if row in self.plan for line in lines])
            self.shared.are_indexes_stale |= line.startswith("FT.")
            self.shared.has_new_indexes |= line.startswith("FT.")
            self._settle(self._exchange([Transaction(0, [self.commands.expand(line, 1)])], 0), [DEFINITIONS])

    def _wait_and_wake(self, db):
        """Blocks in the middle of a pipeline, until another connection writes the key."""
        rng, families = self.rng, [self.family]
        setup, words, write, delete = draw_wait(rng, b"%d:" % self.family)
        wait = Transaction(db, [words], is_waiting=True)
        fill = Transaction(db, [write], rng.choice(("alone", "alone", "multi", "script", "undeclared-script")))
        others = [each for each in [self._draw_transaction(db, "alone")] if is_plain(each)]
        pipeline = [Transaction(db, setup, "multi"), wait, *others, Transaction(db, [delete])]
        waiter = self.driver.spawn(self._exchange, pipeline[rng.choice((0, len(setup) == 1)) :], 0)
        self.driver.sleep(rng.choice((0.005, 0.05, 0.3)) * rng.random())
        batch = self._exchange([fill], 1) + waiter.get()
        if wait.replies == [None]:
            if fill.replies and fill.answered < wait.sent + BLOCK_SECONDS / 2:
                self.excuses.require("pop that timed out unserved", wait.sent, batch, wait.connection)
            wait.commands = []
        self.run.succeeded["wakes"] += bool(wait.commands and wait.replies)
        self._settle(batch, families)

    def _expire(self, db):
        """Gives a key or a field a near deadline. It has to vanish then and not before, unless it is renewed."""
        entries = [
            (key, entry) for (at, key), entry in self.run.model.families.get(self.family, {}).items() if at == db
        ]
        if not entries:
            return
        key, (kind, content, _) = self.rng.choice(entries)
        ms, began = self.rng.choice((1, 20, 100, 300, 1200)), self.driver.now()
        field = [min(content)[0]] if kind == b"hash" and self.rng.random() < 0.7 else []
        prefix, fields = (b"H", [b"FIELDS", b"1", *field]) if field else (b"", [])
        expire = [prefix + b"PEXPIRE", key, b"%d" % ms, *fields]
        if self.rng.random() < 0.4:
            renew = self.rng.choice(([prefix + b"PERSIST", key], [prefix + b"PEXPIRE", key, b"1000000000"]))
            self._send_batch([[Transaction(db, [expire, [*renew, *fields]], "multi")]])
            return
        if is_absolute := self.rng.random() < 0.5:
            at_ms = self.driver.timestamp_of(began) // 1000 + ms
            expire = [prefix + b"PEXPIREAT", key, b"%d" % at_ms, *fields]
        batch = self._exchange([transaction := Transaction(db, [expire])], 0)
        if batch and transaction.commands:
            transaction.commands, transaction.sent = [[prefix + b"DEL", key, *field]], began
            transaction.replies, transaction.encoded = transaction.replies and [ANY], None
            if not self._settle(batch, [self.family]):
                return
            if is_absolute and self.plan.driver == "sim" and not self.plan.has("clock-step", "pause-in-turn"):
                self.driver.sleep(max(0, began + ms / 1000 + TOUCH_SECONDS - self.driver.now()))
                self._touch(db, key, field)
            elif not self._awaits(transaction, [prefix + b"EXISTS", key, *field], ms):
                self._leave([], [self.family])

    def _touch(self, db, key, field):
        """Uses a key or a field that has just expired, before anything else has looked at it."""
        blanks = {"KEY": [key], "FIELD": field or [b"f"], "TARGET": [b"%d:touched" % self.family]}
        commands = expand(self.rng, self.rng.choice(TOUCHES), **blanks)
        form = self.rng.choice(("alone", "alone", "multi", "script", "undeclared-script"))
        parts = [[words] for words in commands] if form == "alone" else [commands]
        self._send_batch([[Transaction(db, each, form) for each in parts]])
        self.run.succeeded["touches"] += 1

    def _awaits(self, transaction, look, ms):
        """Returns whether something is known to have expired."""
        earliest = transaction.sent + (ms - 2) / 1000
        latest = transaction.answered + (ms + 2) / 1000 + self.run.lateness_seconds
        for _ in range(12):
            self.driver.sleep(
                max(0.005, (transaction.sent + ms / 1000 - self.driver.now()) * self.rng.uniform(0.5, 1.1))
            )
            sent = self.driver.now()
            with suppress(Unavailable):
                (connection := self._connection(0)).select(transaction.db)
                if not connection.ask(look):
                    early = earliest - self.run.skew_seconds - self.driver.now()
                    assert early <= 0 or self.evicts, f"a deadline has passed early: {early:.3f} s: {transaction}"
                    return True
                late = sent - latest - self.run.skew_seconds
                assert late <= 0, f"a deadline has not passed: {late:.3f} s: {transaction}"
        return False

    def _read_replica(self, db):
        """Reads some keys from a replica, which has to show one recent moment."""
        names = [name for name in self.run.model.families.get(self.family, {}) if name[0] == db][-8:]
        sent = self.driver.now()
        with closing(Connection(self.run.any_node(self.rng))) as connection:
            try:
                connection.ask("READONLY")
                contents = connection.read(names, Contents(self.run.model.start_ms))
            except Unavailable as error:
                if error.reply and not self.excuses.is_refusal(error.reply, sent, connection):
                    assert error.reply.code == "UNKNOWN", f"a read of a replica has failed: {error}"
                    self.excuses.require("UNKNOWN", sent, error)
                return
        what, since = f"a read at {connection}", sent - STALE_SECONDS
        self.run.history.check(what, contents, since, self.driver.now(), [self.family], lambda at, _: at in names)
