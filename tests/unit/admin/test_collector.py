"""The cyclic collector skips data and still frees garbage. Each case has a process of its own."""

import subprocess
import sys

PRELUDE = """
import gc, weakref
from makoredis.admin.start import collector
collector.tame()
class Cycle:
    def __init__(self):
        self.parts = {"self": self, "others": list(range(10))}
def is_collected(container):
    return any(each is container for each in gc.get_objects())
"""


def run(source):
    done = subprocess.run([sys.executable, "-c", PRELUDE + source], capture_output=True, text=True, timeout=120)
    assert done.returncode == 0, done.stderr


def test_data_leaves_the_collector_without_being_traversed():
    run("""
blocks = [[b"member"] * 512 for _ in range(1000)]
assert is_collected(blocks[0])
gc.collect(0)
assert not is_collected(blocks[0])
""")


def test_data_that_grows_slowly_does_not_pile_up_in_the_second_generation():
    run("""
blocks = []
for _ in range(10):
    blocks += [[b"member"] * 512 for _ in range(100)]
    gc.collect(0)
assert not is_collected(blocks[0])
""")


def test_garbage_is_freed_by_the_collections_that_it_causes():
    run("""
frozen = gc.get_freeze_count()
first = weakref.ref(Cycle())
for _ in range(collector.THRESHOLDS[0]):
    Cycle()
assert first() is None and gc.get_freeze_count() <= frozen
""")


def test_old_garbage_is_collected_on_request_unless_that_would_take_long():
    run("""
cycle = Cycle()
first = weakref.ref(cycle)
gc.collect(1)
del cycle
collector.collect_if_quick()
assert first() is None
second, data = weakref.ref(Cycle()), [b"member"] * collector.REFERENCES_MAX
collector.collect_if_quick()
assert second() is not None and is_collected(data)
""")
