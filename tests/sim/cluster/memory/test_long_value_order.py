"""A pipeline keeps its order around a value that is sent ahead of the log."""

import pytest

from makoredis.cluster.net.chunked_stream import AHEAD_BYTES
from tests.sim.cluster.world import World, replies

LONG = "v" * (2 * AHEAD_BYTES)
PUSH = "redis.call('SET', KEYS[2], ARGV[1]) return redis.call('RPUSH', KEYS[1], 'x')"
FORMS = {
    "commands": lambda value: [["RPUSH", "b", value]],
    "blocks": lambda value: [["MULTI"], ["SET", "a", value], ["RPUSH", "b", "x"], ["EXEC"]],
    "scripts": lambda value: [["EVAL", PUSH, "2", "b", "a", value]],
}


@pytest.mark.sample(3)
@pytest.mark.parametrize("shards", [1, 2])
@pytest.mark.parametrize("form", FORMS)
def test_commands_that_wait_in_front_of_long_values_run_first(form, shards):
    """The first command blocks, so that all others are in the backlog together."""
    world = World(shards=shards)
    steps = [FORMS[form](value) for value in ("short", "short", LONG, "short", LONG, LONG, "short")]
    pipeline = [word for number, step in enumerate(steps) for word in (["ECHO", str(number)], *step)]
    client = world.send(world.leader(1).id, "BLPOP none 0.3", *pipeline)
    world.run(2000)
    answers = [each[-1] if isinstance(each, list) else each for each in replies(client)[1:]]
    expected = [each for number in range(len(steps)) for each in (str(number), number + 1)]
    assert [each for each in answers if each not in ("OK", "QUEUED")] == expected
