"""A deployment lives through the manual's procedures, under load. `life.py` has the steps and the checks.

With `-s`, a run prints each command, the application's pauses, and the pause of the takeover.
"""

import pytest

from tests.cluster.deployment.life import GO_BACK, HOSTS, RUNBOOK, Life
from tests.cluster.deployment.machines import running_machines
from tests.cluster.namespaces import Unavailable
from tests.cluster.processes import ROOT


@pytest.fixture
def machines(tmp_path):
    try:
        with running_machines(tmp_path, HOSTS) as made:
            yield made
    except Unavailable as reason:
        pytest.skip(f"no machines: {reason}")


def test_the_manual_begins_with_the_commands_of_this_test():
    blocks = (ROOT / "docs/moving-from-redis.md").read_text("utf-8").split("```\n")[1::2]
    assert blocks[:2] == [RUNBOOK, GO_BACK] and len(RUNBOOK.splitlines()) == 5


@pytest.mark.redis
def test_a_short_life(machines):
    """This seed begins with the two quickest procedures. test_init.py replaces a host and the certificates."""
    Life(machines, 56, restarts_all=False).live(2)


@pytest.mark.long
@pytest.mark.redis
@pytest.mark.parametrize("seed", range(1, 21))
def test_a_whole_life(machines, seed):
    Life(machines, seed, restarts_all=True).live(len(Life.PROCEDURES))
