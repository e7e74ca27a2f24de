"""Every write command that the redis-server on the PATH documents is run there, and what it logs is replayed here.

So are those of Redis 8.8 and Valkey 9.1 (`newer_servers`). REPLAY_ROUNDS changes the number of rounds, and
REPLAY_ONLY is a pattern for the commands.
"""

import os
import re
from contextlib import closing, suppress
from random import Random

import pytest
import redis

from makoredis.client.wire import Address, Failed, Wire
from makoredis.copying.from_redis.append_only import replay_commands
from makoredis.copying.from_redis.replay import HistoryWriter
from makoredis.copying.from_redis.verify import verify
from tests.compat import test_random_documented as documented
from tests.compat.newer_servers import program
from tests.compat.test_rdb_tool import real_server

ROUNDS = int(os.environ.get("REPLAY_ROUNDS", "3"))
ONLY = os.environ.get("REPLAY_ONLY", "")
ATTEMPTS = 150
SUCCESSES = 4
START = [
    "FLUSHALL", *documented.START, "XREADGROUP GROUP G C COUNT 2 STREAMS x1 >", "PEXPIRE n2 100000000",
    "HPEXPIRE h1 100000000 FIELDS 1 f3", *(f"XADD x2 6-{number} f v" for number in range(8)), "ARINSERT ar a b 3",
]  # fmt: skip
NOT_OF_CLIENTS = ("MIGRATE", "RESTORE-ASKING", "PFDEBUG", "SFLUSH", "TRIMSLOTS", "CLUSTER")
BY_NAME = {
    "group": "G", "groupname": "G", "consumer": "C D", "consumername": "C D", "field": "f1 f2 f3 a new",
    "member": "a b c 1", "element": "a b x", "pivot": "a b", "db": "0 1", "destination-db": "0 1", "index1": "0 1",
    "index2": "0 1", "timeout": "0.001", "seconds": "100000 0", "milliseconds": "100000000 0", "ttl": "0 100000000",
    "unix-time-seconds": "4000000000 1", "unix-time-milliseconds": "4000000000000 1", "ms": "0 100000000",
    "min-idle-time": "0", "threshold": "0 1 5 2-0 6-3", "longitude": "13 15", "latitude": "37 38", "radius": "500",
    "encoding": "u8 i5", "offset": "0 9", "comparison-value": "hello 12", "ifeq-value": "hello 12",
    "operation": "AND OR XOR NOT", "min": "0 -inf -", "max": "2 +inf +", "id": "1-1 2-0 3-5 9-1 * > 0", "start": "0",
    "last-id": "9-9", "stream-id": "1-1 2-0 6-3", "size": "1 2 5",
    "entries-read": "0", "entriesread": "0",  # Redis 8.8 lowers a number above that of the stream's entries
}  # fmt: skip
BY_TYPE = {"integer": "0 1 1 2 3 -1 100", "double": "1 2.5 -0.1 1e3 0", "string": "a 1 2.5 hello", "pattern": "no #"}


class Maker(documented.Maker):
    """Makes requests that mostly succeed."""

    payload = ""

    def request(self):
        """With many options, which are often out of order, repeated or in lower case."""
        rng = self._rng
        ((name, group, arguments),) = self._commands
        options = [each for each in arguments if "token" in each or b"optional" in each.get("flags", ())]
        arguments = list(arguments)
        if options and rng.random() < 0.5:
            moved = rng.choice(options)
            if rng.random() < 0.6:
                arguments.remove(moved)
            arguments.insert(rng.randint(min(1, len(arguments)), len(arguments)), moved)
        words = [word for each in arguments for word in self._argument(each, group, is_chosen=rng.random() < 0.4)]
        if rng.random() < 0.2:
            words = [word.lower() if len(word) > 1 and word.isalpha() else word for word in words]
        return [word.encode("latin-1") for word in [*name.split("|"), *words]]

    def _value(self, argument, group):
        kind, name = argument["type"].decode(), argument["name"].decode()
        if kind == "key" and group == "array":
            return [self._rng.choice(("ar", "ar", "new-array"))]
        if kind in ("pure-token", "oneof", "block", "key"):
            return super()._value(argument, group)
        if argument.get("token") == b"LASTID":
            return ["9-9"]  # with that of the claimed entry, an XCLAIM is logged exactly like an XREADGROUP
        if name == "serialized-value":
            return [self.payload]
        words = "1 1 2" if name.startswith("num") else BY_NAME.get(name) or BY_TYPE.get(kind, "4000000000000")
        return [self._rng.choice(words.split())]


def write_commands(real):
    for name, entry in sorted(real.execute_command("COMMAND", "DOCS").items()):
        for each, fields in entry.get(b"subcommands", {name: entry}).items():
            each, group = each.decode().upper(), fields[b"group"].decode()
            is_write = b"write" in real.execute_command("COMMAND", "INFO", each)[0][2]
            if is_write and group not in ("module", "scripting") and not each.startswith(NOT_OF_CLIENTS):
                yield each, group, [documented._decoded(part) for part in fields.get(b"arguments", [])]


def run_some(real, maker):
    """Returns the requests that succeeded."""
    with real.pipeline(transaction=False) as pipeline:
        for line in START:
            pipeline.execute_command(*line.split())
        pipeline.execute(raise_on_error=False)  # an older server has no deadlines of fields
    maker.payload = real.execute_command("DUMP", "h1").decode("latin-1")
    done = []
    for words in (maker.request() for _ in range(ATTEMPTS)):
        if b"BLOCK" in map(bytes.upper, words):
            continue
        with suppress(redis.ResponseError):
            real.execute_command(*words)
            done.append(b" ".join(words))
        if len(done) == SUCCESSES:
            break
    return done


def difference(real, address, dump):
    real.execute_command("SAVE")
    try:
        with closing(Wire(address)) as wire:
            verify(wire, dump, has_exact_deadlines=True, allows_other_keys=False)
    except Failed as error:
        return str(error)
    return ""


@pytest.mark.long
@pytest.mark.parametrize("variable", [None, "MAKOREDIS_REDIS_8", "MAKOREDIS_VALKEY"])
def test_what_a_real_server_logs_is_replayed(tmp_path, new_server, variable):
    address, failures = Address("127.0.0.1", new_server().start().port, "default", ""), []
    (folder := tmp_path / "real").mkdir()
    options = {"appendonly": "yes", "appendfsync": "no", "stream_node_max_entries": "3", "enable_debug_command": "yes"}
    with real_server(folder, program(variable) if variable else "redis-server", **options) as started:
        real = redis.Redis(port=started.get_connection_kwargs()["port"], protocol=3)
        real.response_callbacks.clear()
        (log,) = folder.glob("appendonlydir/*.incr.aof")
        for command in filter(lambda each: re.match(ONLY, each[0]), write_commands(real)):
            succeeded = 0
            for seed in range(ROUNDS):
                position, replay = log.stat().st_size, HistoryWriter(address, "Redis")
                done = run_some(real, Maker(Random(f"{command[0]} {seed}"), [command]))
                succeeded += len(done)
                try:
                    assert replay_commands(replay, log, position, {})
                    if difference(real, address, folder / "dump.rdb"):
                        real.execute_command("DEBUG", "LOADAOF")  # its own replay is not always exact
                        if text := difference(real, address, folder / "dump.rdb"):
                            failures.append(f"{done}: {text}")
                except Failed as error:
                    failures.append(f"{done}: {error}")
                finally:
                    replay.finish()
            assert succeeded, f"no {command[0]} was valid"
    assert not failures, "\n".join(failures)
