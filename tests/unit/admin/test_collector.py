"""The cyclic collector skips data and still frees garbage. Each case has a process of its own."""

import re
import subprocess
import sys
from pathlib import Path

import makoredis

PRELUDE = """
import gc, weakref
from makoredis.boot.start import collector
collector.tame()
class Cycle:
    def __init__(self):
        self.parts = {"self": self, "others": list(range(10))}
def is_collected(container):
    return any(each is container for each in gc.get_objects())
seconds = 0.0
def count_references(phase, info):
    global seconds
    if phase == "start":
        objects = gc.get_objects(0) if info["generation"] == 0 else gc.get_objects()
        seconds += 1e-7 * sum(len(each) for each in objects if type(each) is list)
def with_counted_time():
    gc.callbacks.append(count_references)
    return collector.Collector(lambda: seconds)
"""


def run(source):
    done = subprocess.run([sys.executable, "-c", PRELUDE + source], capture_output=True, text=True, timeout=120)
    assert done.returncode == 0 and not done.stderr, done.stderr


def test_data_that_replaces_other_data_does_not_pile_up_in_the_collector():
    run("""
collections = with_counted_time()
for _ in range(10):
    blocks = [[b"member"] * 512 for _ in range(200)]
    collections.tick(0)
    assert not is_collected(blocks[0])
""")


def test_data_that_grows_slowly_does_not_pile_up_in_the_second_generation():
    run("""
collections, blocks = with_counted_time(), []
for _ in range(10):
    blocks += [[b"member"] * 512 for _ in range(20)]
    collections.tick(0)
assert not is_collected(blocks[0])
""")


def test_an_old_container_that_grows_is_frozen_once_the_data_counts_show_it():
    run("""
collections, members = with_counted_time(), []
collections.tick(0)
members += [b"member"] * 400_000
collections.tick(collector.GROWTH_BYTES_MAX)
assert is_collected(members)
collections.tick(collector.GROWTH_BYTES_MAX + 1)
assert not is_collected(members)
""")


def test_garbage_is_freed_by_the_collections_that_it_causes():
    run("""
frozen = gc.get_freeze_count()
first = weakref.ref(Cycle())
for _ in range(collector.THRESHOLDS[0]):
    Cycle()
assert first() is None and gc.get_freeze_count() <= frozen
""")


def test_old_garbage_is_collected_on_request_however_long_the_values_are():
    run("""
collections, cycle = with_counted_time(), Cycle()
first = weakref.ref(cycle)
collections.tick(1 << 30)
del cycle
collections.collect()
assert first() is None
""")


def test_a_collection_does_not_disturb_a_thread_that_builds_a_tuple():
    run("""
import sys, threading
sys.setswitchinterval(1e-5)
is_over = threading.Event()
def build_tuples():
    while not is_over.is_set():
        tuple(number for number in range(5000))
thread = threading.Thread(target=build_tuples)
thread.start()
collections = collector.Collector()
for _ in range(10):
    lists = [[] for _ in range(2 * collector.THRESHOLDS[0])]
    collections.tick(0)
    collections.collect()
is_over.set()
""")


def test_no_source_lists_live_objects_or_the_frames_of_other_threads():
    call = re.compile(r"\b(get_objects|get_referrers|_current_frames)\(")
    assert [path for path in Path(makoredis.__file__).parent.rglob("*.py") if call.search(path.read_text())] == []
