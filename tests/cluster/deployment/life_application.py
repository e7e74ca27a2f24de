"""The application of test_life.py. It runs on the operator's machine, and never changes its configuration.

One writer keeps its client, and the other makes a new one for each write. For each line of standard input, the program
waits until both have written again, checks the data and the settings, and prints a report.
"""

import json
import sys
import time
from itertools import count, pairwise
from threading import Thread

import redis
from redis.backoff import ConstantBackoff
from redis.retry import Retry

CONFIGURATION = json.loads(sys.argv[1])
KEYS = [f"orders:{number}" for number in range(16)]
WAIT_SECONDS = 60


def connect(**options):
    places = [(host, 26379) for host in CONFIGURATION["hosts"]]
    sentinel = redis.Sentinel(places, sentinel_kwargs=CONFIGURATION["sentinel"])
    return sentinel.master_for("mymaster", **CONFIGURATION["master"], **options)


class Writer:
    def __init__(self, name, client_of, interval_seconds):
        self.acknowledged, self.times, self.errors = [], [time.monotonic()], set()
        Thread(target=self._write, args=(name, client_of, interval_seconds), daemon=True).start()

    def _write(self, name, client_of, interval_seconds):
        for number in count():
            try:
                client_of().sadd(KEYS[number % len(KEYS)], member := f"{name} {number}".encode())
                self.acknowledged.append(member)
                self.times.append(time.monotonic())
            except redis.RedisError as error:
                self.errors.add(f"{type(error).__name__}: {str(error)[:60]}")
            time.sleep(interval_seconds)

    def writes_again(self):
        wanted, end = len(self.acknowledged) + 2, time.monotonic() + WAIT_SECONDS
        while len(self.acknowledged) < wanted and time.monotonic() < end:
            time.sleep(0.05)
        return len(self.acknowledged) >= wanted


def hears_expiry():
    """This needs `databases` and `notify-keyspace-events` of the old Redis."""
    client, end = connect(db=20), time.monotonic() + WAIT_SECONDS
    with client.pubsub(ignore_subscribe_messages=True) as listener:
        listener.subscribe("__keyevent@20__:expired")
        while time.monotonic() < end:
            client.set("session", "", px=1)
            if listener.get_message(timeout=1):
                return True
    return False


def _log(error):
    print(f"retrying after {error!r}", file=sys.stderr)


def report(writers):
    """The checks are retried, because a busy machine may have an election at any time."""
    works = all(writer.writes_again() for writer in writers)
    acknowledged = {member for writer in writers for member in [*writer.acknowledged]}
    errors = {writer.errors.pop() for writer in writers for _ in range(len(writer.errors))}
    times, writers[0].times = writers[0].times, writers[0].times[-1:]
    retried = Retry(ConstantBackoff(1), WAIT_SECONDS, (redis.RedisError,)).call_with_retry
    found = retried(lambda: connect().sunion(KEYS), _log) if works else acknowledged
    return {
        "works": works and retried(hears_expiry, _log),
        "acknowledged": len(acknowledged),
        "lost": [member.decode() for member in acknowledged - set(found)],
        "longest_pause": round(max((later - earlier for earlier, later in pairwise(times)), default=0), 2),
        "errors": sorted(errors),
    }


if __name__ == "__main__":
    kept = connect()
    both = [Writer("kept", lambda: kept, 0.02), Writer("new", connect, 0.25)]
    for _ in sys.stdin:
        print(json.dumps(report(both)), flush=True)
