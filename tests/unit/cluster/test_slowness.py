"""Which measurements make a node slow."""

from math import inf

import pytest

from makoredis.cluster.membership.slowness import Slowness


def ticks(count, *, cpu=0.005, late=0.0, write=0.001, wait=0.0, peers=(0.01, 0.01)):
    return [(0.05 + late, cpu, late, write, wait, peers)] * count


CASES = {
    "a slow disk": (ticks(60, write=0.3), "disk"),
    "a slow disk under full load": (ticks(60, cpu=0.055, late=0.005, write=0.3), "disk"),
    "20 ms of every 300": (ticks(10, cpu=0.02, late=0.25), "cpu"),
    "10 ms of every 100": (ticks(30, cpu=0.011, late=0.045), "cpu"),
    "long turns on half a core": (ticks(200, cpu=0.05, late=0.05), ""),
    "100 ms of every 1000": ((ticks(1, cpu=0.05, late=0.9) + ticks(1, cpu=0.05)) * 7, "cpu"),
    "one of four peers is dead": (ticks(60, write=0.3, peers=(0.01, 0.01, 0.01, inf)), "disk"),
    "one of two peers is dead": (ticks(200, write=0.3, peers=(0.01, inf)), ""),
    "the peers are nearly as slow": (ticks(200, write=0.3, peers=(0.1, 0.1)), ""),
    "no peers": (ticks(200, write=0.3, peers=()), ""),
    "a short delay": (ticks(200, write=0.05, peers=(0.0, 0.0)), ""),
    "one pause": (ticks(1, late=60, wait=60) + ticks(10, write=60), ""),
    "long commands on a fifth of a core": (ticks(50, cpu=0.4, late=2, write=2, wait=2), ""),
    "the disk thread waits for long turns": (ticks(200, cpu=0.09, late=0.04, write=0.2), ""),
    "a second of slow writes now and then": ((ticks(20, write=0.5) + ticks(40)) * 20, ""),
}


@pytest.mark.parametrize("case", CASES)
def test_the_cause(case):
    (measurements, cause), slowness, causes = CASES[case], Slowness(), set()
    for each in measurements:
        slowness.tick(*each)
        causes.add(slowness.cause)
        assert not slowness.is_hung
    assert causes == {"", cause}
