"""Random writes of real servers are taken over, with faults of the source, the tool and the target.

TAKEOVER_SERVERS lists the programs, separated by colons; the default is the redis-server on the PATH. TAKEOVER_SEEDS
has the first and the last seed. The copy is compared through ordinary commands, so the test does not trust `--verify`.
"""

import os
import signal
import time
from contextlib import ExitStack, suppress
from random import Random

import pytest
import redis

from tests.cluster.processes import Cluster, wait_for
from tests.compat.takeovers import real_cluster, reasons
from tests.compat.test_follow import following
from tests.compat.test_follow_completeness import LATE, port_of, stop
from tests.compat.test_rdb_tool import real_server

PROGRAMS = os.environ.get("TAKEOVER_SERVERS", "redis-server").split(":")
FIRST_SEED, LAST_SEED = map(int, os.environ.get("TAKEOVER_SEEDS", "1-1").split("-"))
WRITES = f"""
    SET @s # | SET @s # EX 9999 | SET @s # PX 3 | SET @s # KEEPTTL | SETEX @s 9999 # | APPEND @s # | GETDEL @s
    | INCR @n | INCRBYFLOAT @f 0.25 | SETBIT @s # 1 | MSET @s # @s # | GETEX @s PXAT {LATE} | RENAME @s @s
    | RPUSH @l # # | LPOP @l | RPOPLPUSH @l @l | LTRIM @l 0 # | SORT @l STORE @l | COPY @l @l REPLACE | MOVE @l 1
    | SADD @t # x# | SPOP @t 2 | SUNIONSTORE @t @t @t | ZADD @z #.5 m# | ZPOPMIN @z | ZUNIONSTORE @z 2 @z @z
    | HSET @h # v | HINCRBY @h n # | HDEL @h # | HPEXPIRE @h 3 FIELDS 1 # | HPEXPIREAT @h {LATE} FIELDS 2 n #
    | XADD @x MAXLEN 3 * f # | XADD @x MAXLEN ~ 3 * f # | XGROUP CREATE @x g 0 MKSTREAM
    | XREADGROUP GROUP g c# COUNT 2 STREAMS @x > | XREADGROUP GROUP g c NOACK STREAMS @x > | XAUTOCLAIM @x g c 0 0
    | EXPIRE @l 9999 | PEXPIRE @t 3 | PEXPIREAT @h {LATE} | PERSIST @s | DEL @z | UNLINK @n | SET @u### 1
    | PUBLISH c # | SPUBLISH @c # | SCRIPT LOAD return(#) | EVAL return(redis.call('INCR',KEYS[1])) 1 @n
""".split("|")
"""`@` and a letter stand for one of a few keys, and `#` for a digit. A server skips the commands that it lacks."""
READS = {
    b"string": "GET", b"list": "LRANGE 0 -1", b"set": "SMEMBERS", b"hash": "HGETALL", b"zset": "ZRANGE 0 -1 WITHSCORES",
    b"stream": "XRANGE - +",
}  # fmt: skip
FAULTS = ["link", "new history", "kill", "pause", "flush", "target's node", "other node", "target's connection"]


def raw(port):
    client = redis.Redis(port=port, protocol=2, single_connection_client=True)
    client.response_callbacks.clear()
    return client


def write(rng, source, tag, count):
    def word(text):
        text = f"{tag}{text[1:]}{rng.randrange(4)}" if text.startswith("@") else text
        return "".join(str(rng.randrange(10)) if each == "#" else each for each in text)

    with raw(port_of(source)) as client:
        for _ in range(count):
            lines = rng.choices(WRITES, k=3)
            lines = ["MULTI", *lines, "EXEC"] if rng.random() < 0.2 else [*lines, f"SELECT {rng.randrange(2)}"]
            for line in lines:
                with suppress(redis.ResponseError):
                    client.execute_command(*map(word, line.split()))


def contents(port):
    """Returns each key's value, and its deadlines in days, because Redis before 7.0 sends relative ones."""
    found = {}
    with raw(port) as client:
        ask = client.execute_command
        for db in 0, 1:
            try:
                ask("SELECT", db)
            except redis.ResponseError:  # a Redis Cluster has one database
                break
            for key in ask("KEYS", "*"):
                if (kind := ask("TYPE", key)) == b"none":
                    continue
                name, *rest = READS[kind].split()
                value, more = ask(name, key, *rest), []
                if kind == b"hash" and (value := sorted(zip(value[::2], value[1::2]))):
                    with suppress(redis.ResponseError):
                        more = [at for at in ask("HPEXPIRETIME", key, "FIELDS", len(value), *dict(value)) if at > 0]
                elif kind == b"stream":
                    more = [row[7] for row in ask("XINFO", "GROUPS", key)]
                if value or kind == b"stream":
                    found[db, key] = sorted(value) if kind == b"set" else value, more, ask("TTL", key) // 86_400
    return found


def inflict(fault, rng, source, tool, cluster):
    if fault in ("link", "new history"):
        if fault == "new history":  # the backlog overflows
            tool.send_signal(signal.SIGSTOP)
        source.client_kill_filter(_type="slave")
        for _ in range(40 * (fault == "new history")):
            with suppress(redis.ResponseError):
                source.pipeline(transaction=False).set("a", bytes(9999)).set("b", bytes(9999)).execute()
    elif fault == "kill":
        tool.kill()
    elif fault == "pause":
        tool.send_signal(signal.SIGSTOP)
    elif fault == "flush":
        with suppress(redis.ResponseError):
            source.execute_command(*rng.choice(["FLUSHALL", "FLUSHDB", "SWAPDB 0 1"]).split())
    elif fault == "target's connection":
        cluster[1].client().client_kill_filter(_type="normal", skipme=True)
    else:
        node = cluster[1 if fault == "target's node" else rng.choice([2, 3])]
        node.kill()
        cluster.start(node)


@pytest.mark.long
@pytest.mark.parametrize("seed", range(FIRST_SEED, LAST_SEED + 1))
@pytest.mark.parametrize("shape", ["single", "cluster"])
@pytest.mark.parametrize("program", PROGRAMS)
def test_status_0_means_a_whole_copy(tmp_path, program, shape, seed):
    rng = Random(f"{shape} {seed}")
    with ExitStack() as stack:
        sources = [stack.enter_context(real_server(tmp_path, program))]
        if shape == "cluster":
            if not sources[0].config_get("cluster-port"):
                pytest.skip("this server cannot use a free port for its cluster bus")
            sources = stack.enter_context(real_cluster(tmp_path, program))
        cluster = stack.enter_context(Cluster(tmp_path / "target", shards=2, disk_ballast_bytes=0).start())
        logs = [tmp_path / f"log{number}" for number in range(len(sources))]

        def write_some():
            for source, tag in zip(sources, ["{b}", "{a}"] if shape == "cluster" else [""]):
                write(rng, source, tag, 60)

        def start(at):
            options = "--replace", "--timeout", "60", *["--verify"] * rng.randrange(2)
            return stack.enter_context(following(sources[at], cluster[1], logs[at], *options))

        for source in sources:
            source.config_set("repl-backlog-size", 200_000)
            source.config_set("stream-node-max-entries", 2)
        for fault in rng.sample(FAULTS, len(FAULTS)):
            cluster[1].client().flushall()
            write_some()
            tools, at = [*map(start, range(len(sources)))], rng.randrange(len(sources))
            write_some()
            inflict(fault, rng, sources[at], tools[at], cluster)
            write_some()
            tools[at].send_signal(signal.SIGCONT)
            time.sleep(0.01)  # the short deadlines pass
            for at, tool in enumerate(tools):
                status, text = stop(tool, logs[at])
                if status:
                    assert fault not in ("link", "pause", "flush") and "differs" not in text, f"{fault}: {text}"
                    assert fault == "kill" or "follow again with --replace" in text, f"{fault}: {text}"
                    wait_for(lambda: reasons(cluster[2]), "health knows of it")
                    status, text = stop(start(at), logs[at])
                assert status == 0, f"{fault}: {text}"
            expected = {name: value for source in sources for name, value in contents(port_of(source)).items()}
            assert contents(cluster[1].port) == expected, fault
        wait_for(lambda: not reasons(cluster[2]), "the records are gone")


@pytest.mark.long
def test_an_eviction_on_another_node_is_noticed(tmp_path):
    with real_server(tmp_path) as real, Cluster(tmp_path / "target", disk_ballast_bytes=0).start() as cluster:
        real.set("timed", 1, pxat=LATE)
        leader = cluster.leader()
        with following(real, cluster.followers(leader)[0], tmp_path / "log") as tool:
            leader.client().config_set("maxmemory-policy", "volatile-random", "maxmemory", 1)
            wait_for(lambda: not leader.client().dbsize(), "the leader evicts")
            leader.client().config_set("maxmemory", 0)
            status, text = stop(tool, tmp_path / "log")
    assert status == 1 and "evicted 1 keys" in text, text
