"""What the tests of the change feed share."""

import subprocess
import sys
from contextlib import contextmanager
from itertools import count

import redis

from makoredis.copying.from_redis.verify import _content
from makoredis.copying.loader.requests import field_deadlines
from makoredis.data.rdb.payload import restore
from tests.cluster.processes import ROOT, WAIT_SECONDS
from tests.cluster.release import makoctl_module
from tests.forked_process import MAKOCTL, start_forked

_MARKS = count()


@contextmanager
def makoctl(log_path, *words, stdout=None, tree=ROOT):
    if stdout is None and tree == ROOT:
        process = start_forked(words, log_path, program=MAKOCTL)
    else:
        with log_path.open("ab") as log:
            command = [sys.executable, "-m", makoctl_module(tree), *map(str, words)]
            process = subprocess.Popen(command, cwd=tree, stdout=stdout or log, stderr=log)
    try:
        yield process
    except BaseException as error:
        error.add_note(f"--- makoctl\n{log_path.read_text()}")
        raise
    finally:
        process.kill()
        process.wait()
        if stdout == subprocess.PIPE:
            process.stdout.close()


def mark(client):
    """Writes a value that is new."""
    value = b"%d" % next(_MARKS)
    client.set("mark", value)
    return value


def until_now(feed, client):
    """The changes that have commands, up to a mark that is written now."""
    last, found = ("SET", b"mark", mark(client)), []
    for change in feed:
        found += [change] * bool(change.commands)
        if last in change.commands:
            return found


def replay(changes, port):
    with redis.Redis(port=port, single_connection_client=True, socket_timeout=WAIT_SECONDS) as client:
        client.response_callbacks.clear()
        for change in changes:
            for command in change.commands:
                client.execute_command(*command)


def everything(port):
    """All keys by content, whatever their encoding, with their deadlines; and the number of function libraries."""
    found = {}
    with redis.Redis(port=port, max_connections=1, socket_timeout=WAIT_SECONDS) as client:
        for db in (0, 1, 2):
            client.select(db)
            keys, pipeline = client.keys("*"), client.pipeline(transaction=False)
            for key in keys:
                pipeline.dump(key).pexpiretime(key)
            replies = pipeline.execute()
            for key, value, deadline in zip(keys, map(restore, replies[::2]), replies[1::2]):
                found[db, key] = (_content(value), field_deadlines(value), deadline)
        return found, len(client.function_list())
