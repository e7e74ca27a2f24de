"""Long commands of makoctl show their progress on a terminal, and keep other output in whole lines."""

import io
from argparse import Namespace

import pytest

from makoredis.admin.ctl import resharding, verifying
from makoredis.client import progress


class Client:
    """Gives its replies in order, and raises those that are exceptions."""

    def __init__(self, *replies):
        self.replies = iter(replies)

    def call(self, *words):
        if isinstance(reply := next(self.replies), Exception):
            raise reply
        return reply

    def wait_for(self, ask, is_done, what, pause):
        while not is_done(facts := ask()):
            continue
        return facts


@pytest.fixture(params=[False, True], ids=["pipe", "terminal"])
def stream(request, monkeypatch):
    found = io.StringIO()
    found.isatty = lambda: request.param
    for module in (resharding, verifying):
        monkeypatch.setattr(module, "sys", Namespace(stderr=found))
    monkeypatch.setattr(progress, "REDRAW_SECONDS", 0)
    return found


def moving(left):
    return {"moves": [{"slots_left": left}]}


def test_a_migration_ends_with_the_full_bar(stream):
    resharding._wait(Client(moving(4), moving(0), {"moves": []}), 10, resharding._slots_moving, is_shown=True)
    *drawn, last = stream.getvalue().split("\x1b[K")
    assert last == resharding.bar(10, 10) + "\n"
    assert drawn == [f"\r{resharding.bar(6, 10)}", f"\r{resharding.bar(10, 10)}", "\r"] * stream.isatty()


@pytest.mark.parametrize(("seconds", "polls_max"), [(0.5, 3), (5, 20), (60, 50), (600, 320)])
def test_a_long_migration_is_polled_rarely_and_its_end_is_noticed_soon(seconds, polls_max):
    now, polls = 0.0, 0
    while now < seconds:
        now += resharding.poll_seconds(now, round(8192 * (1 - now / seconds)), 8192)
        polls += 1
    assert polls <= polls_max and now - seconds <= 0.2


def test_an_error_is_not_joined_to_the_bar(stream):
    with pytest.raises(TimeoutError):
        resharding._wait(Client(moving(4), TimeoutError()), 10, resharding._slots_moving, is_shown=True)
    assert stream.getvalue() == f"\r{resharding.bar(6, 10)}\x1b[K\r\x1b[K" * stream.isatty()


def test_verify_counts_the_compared_keys(stream):
    report = {"shard": 1, "nodes": [1, 2], "differing_keys": 0, "differences": [], "outvoted": [], "left_out": []}
    client = Client({"is_done": False, "keys": 1500}, {**report, "is_done": True, "keys": 2000})
    facts = verifying.run(client, Namespace(shard="1", stored=False, trust=None, timeout=60))
    assert facts["text"] == "shard 1: 2,000 keys are equal on nodes 1, 2"
    assert stream.getvalue() == "\rshard 1: 1,500 keys compared\x1b[K\r\x1b[K" * stream.isatty()
