"""Many clients append to the same few lists and read them. Elle's method then checks the whole history.

The other clients meet only in small races, so these are what fills the queues of locks and the group commits.
"""

from contextlib import suppress
from itertools import count

from tests.sim.txn.checkers import check
from tests.swarm.clients import SCRIPT
from tests.swarm.connection import Connection, Unavailable, ask
from tests.swarm.replies import Error


def throng(run, rng, storm):
    """Plays during one storm, in which nothing is flushed or swapped, and checks at the rest behind it."""
    keys = [f"{{{tag}}}crowd{storm}.{number}" for number in range(rng.choice((1, 3, 10, 30))) for tag in "abc"]
    numbers, size, first = count(1), rng.choice((6, 15, 30)), len(run.appends.events)
    processes = count(10**6 * storm + 1)

    def now_us():
        return int(run.driver.now() * 1e6)

    def append():
        connection, event, form = None, None, rng.choice(("alone", "multi", "script"))
        own, keeps_tag = rng.choice((keys[:3], keys[-3:], keys[-9:], keys)), rng.random() < 0.5
        while run.load.pause(rng, 0.2):
            run.driver.sleep(rng.uniform(0, 0.002 if connection and connection.socket else 0.02))
            connection = connection if connection and connection.socket else Connection(run.any_node(rng))
            if not (event and event.completed_us):  # a request with an unknown outcome may still take effect
                process = next(processes)
            tag = rng.randrange(3)
            names = [keys[tag], rng.choice(own[tag::3] if keeps_tag else own)][form == "alone" :]
            operations = [("r", key, None) if rng.random() < 0.25 else ("append", key, next(numbers)) for key in names]
            event = run.appends.invoke(process, operations, now_us())
            with suppress(Unavailable):
                connection.send(requests := _requests(form, operations, rng))
                _complete(event, form, [connection.receive() for _ in requests][-1], now_us())
        return connection and connection.close()

    def judge():
        for key in keys:
            event = run.appends.invoke(0, [("r", key, None)], now_us())
            (reply,) = run.insist(lambda key=key: [ask(run.any_node(rng), f"LRANGE {key} 0 -1")], "a list is read")
            _complete(event, "alone", reply, now_us())
        problems = check(run.appends.events[first:])
        assert not problems, f"a history is not strictly serializable: {problems[:2]}"

    run.at_rest.append(judge)
    for task in [run.driver.spawn(append) for _ in range(size)]:
        task.get()


def _requests(form, operations, rng):
    texts = [f"LRANGE {key} 0 -1" if kind == "r" else f"RPUSH {key} {value}" for kind, key, value in operations]
    commands = [text.encode().split() for text in texts]
    if form != "script":
        return commands if form == "alone" else ["MULTI", *commands, "EXEC"]
    keys = [words[1] for words in commands[: rng.choice((1, 1, 2))]]
    return [
        [b"EVAL", SCRIPT, b"%d" % len(keys), *keys, *(word for each in commands for word in (b"%d" % len(each), *each))]
    ]


def _complete(event, form, reply, now_us):
    if isinstance(reply, Error):
        if reply.code != "UNKNOWN":
            event.completed_us, event.is_failed = now_us, True
        return
    results = zip(event.operations, [reply] if form == "alone" else reply, strict=True)
    event.completed_us, event.operations = (
        now_us,
        [
            (kind, key, list(map(int, result)) if kind == "r" else value)
            for (kind, key, value), result in results
            if not isinstance(result, Error)
        ],
    )
