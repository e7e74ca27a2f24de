"""The power fails, or the disk is full, at each sync of each outcome of a start.

The next start, without the options for one time, finishes or refuses. It may load what there was before only if no
other node has been asked for a change. After a refusal, the first command line finishes.
"""

import errno
import json
import os
import shutil
import sys
from contextlib import closing
from itertools import count
from random import Random
from typing import NamedTuple
from unittest.mock import patch

import pytest

from makoredis import command_line
from makoredis.boot.setup.decision import Outcome, decide
from makoredis.boot.setup.first_start import STAGING
from makoredis.data.config import DataConfig
from makoredis.data.rdb.file import FileWriter
from makoredis.storage.directory import DataDirectory, intent_files, successor_of
from tests.cluster.processes import ROOT, Cluster, Commands, wait_for
from tests.crash.power import Recorder, write_tree
from tests.crash.starting import VALUE, Loaded, start


class Case(NamedTuple):
    outcome: Outcome
    node: str
    options: str
    after: Loaded
    is_unknown: bool = False
    """Below 5, the planner does not know the directory."""
    is_link: bool = False
    damage: str = ""


BEFORE = {
    "new": Loaded(1, {1}, False),
    "new and listed": Loaded(2, {1, 2}, False),
    "new beside a dump": Loaded(1, {1}, True),
    "emptied": Loaded(2, set(), False),
    "listed": Loaded(2, {1, 2, 3}, True),
    "joined": Loaded(3, {1, 2, 3}, True),
}
AS_SECOND, AS_THIRD, AS_FOURTH = (Loaded(node, set(), False) for node in (2, 3, 4))
CASES = {
    "found": Case(Outcome.FOUND, "new", "", BEFORE["new"]),
    "found with peers": Case(Outcome.FOUND, "new and listed", "", BEFORE["new and listed"]),
    "found from a dump": Case(Outcome.FOUND, "new beside a dump", "", BEFORE["new beside a dump"]),
    "join": Case(Outcome.JOIN, "new", "--join SEED", AS_FOURTH),
    "resume": Case(Outcome.RESUME, "joined", "", BEFORE["joined"]),
    "rejoin": Case(Outcome.REJOIN, "emptied", "", AS_SECOND),
    "report and rejoin": Case(Outcome.REPORT, "joined", "", AS_THIRD, damage="a bad sector"),
    "repair and rejoin": Case(Outcome.REPAIR, "listed", "--repair", AS_SECOND),
    "repair a joined node": Case(Outcome.REPAIR, "joined", "--repair --join SEED", AS_THIRD),
    "replace and rejoin": Case(Outcome.REPLACE, "listed", "--repair", AS_SECOND, is_unknown=True),
    "replace and join": Case(Outcome.REPLACE, "joined", "--repair --join SEED", AS_FOURTH, is_unknown=True),
    "replace on a volume": Case(
        Outcome.REPLACE, "joined", "--repair --join SEED", AS_FOURTH, is_unknown=True, is_link=True
    ),
    "replace a removed node": Case(Outcome.REPLACE, "joined", "--join SEED", AS_FOURTH),
    "alone": Case(Outcome.ALONE, "joined", "--alone", Loaded(3, {3}, True)),
}


def cases(*release, default=""):
    marks = {default: []} | dict.fromkeys(release, pytest.mark.release)
    return [pytest.param(name, marks=marks.get(name, [pytest.mark.long])) for name in CASES]


@pytest.fixture(scope="module")
def stopped(tmp_path_factory):
    """A node of a file and a joined one, of a real cluster."""
    folder = tmp_path_factory.mktemp("cluster")
    with Cluster(folder, 2, disk_ballast_bytes=0).start() as cluster, Commands(folder) as commands:
        joined = commands.new()
        joined.start("--join", f"{cluster[1].host}:{cluster[1].port}").ready()
        wait_for(lambda: joined.voters() == [1, 2, 3], "three voters")
        cluster[1].kill()  # so the others have the write
        wait_for(lambda: joined.client().set("key", VALUE), "a write")
    (folder / "new.yml").write_text("disk_ballast_bytes: 0\n")
    return cluster, joined, folder / "new.yml"


class Start:
    def __init__(self, name, stopped, folder):
        cluster, joined, small = stopped
        self.case = case = CASES[name]
        self.disk, self.told = folder / "disk", folder / "told"
        self.data = folder / "link" if case.is_link else self.disk / "data"
        if "removed" in name:
            (folder / "removed").touch()
        if case.is_link:
            self.data.symlink_to(self.disk / "data")
        listed = [str(cluster[2].config), "--node", "n2"]
        self.source, own = {
            "new": (None, [str(small), "--port", str(joined.port)]),
            "new and listed": (None, listed),
            "new beside a dump": (None, ["--port", str(joined.port)]),
            "emptied": (cluster[2].data, listed),
            "listed": (cluster[2].data, listed),
            "joined": (joined.data, ["--port", str(joined.port)]),
        }[case.node]
        cluster_id = json.loads((joined.data / "identity.json").read_text())["cluster_id"]
        options = case.options.replace("SEED", f"127.0.0.1:{cluster[1].port}").split()
        self.usual = [self.told, cluster_id, "", *own, "--dir", str(self.data)]
        self.first = [self.told, cluster_id, case.damage, *self.usual[3:], *options]

    def reset(self):
        shutil.rmtree(self.disk, ignore_errors=True)
        self.told.unlink(missing_ok=True)
        self.disk.mkdir()
        if self.source is not None:
            file = shutil.copytree(self.source, self.disk / "data") / "identity.json"
            if self.case.is_unknown:  # as 0.1.0 has left it, so no planner knows it
                file.write_text(json.dumps(json.loads(file.read_text()) | {"directory_id": "", "standing": 0}))
        if self.case.node == "emptied":
            with closing(DataDirectory(self.data)) as directory:
                directory.put_store_aside(successor_of(directory.read_identity()))
        elif "dump" in self.case.node:
            self.data.mkdir()
            with (self.data / "dump.rdb").open("wb") as dump:
                writer = FileWriter(dump, DataConfig())
                writer.put(0, b"key", VALUE, 0)
                writer.finish()

    def check_next(self, was_told, moment):
        loaded = start(*self.usual)
        # A damaged store is a current one, so it may be tried again.
        if loaded == BEFORE[self.case.node] and (not was_told or self.case.damage):
            return
        assert (loaded or start(*self.first)) == self.case.after, moment
        assert not intent_files(self.data), moment
        if self.source is not None:
            files = [each for each in self.disk.glob("**/db/*") if each.suffix in (".log", ".ldb")]
            assert any(VALUE in each.read_bytes() for each in files), f"{moment}: the old data is gone"


def used(tree):
    """Leaves out the content of the folder in which a dump is loaded. The next start deletes that unread."""
    return tree if isinstance(tree, bytes) else {name: name == STAGING or used(each) for name, each in tree.items()}


def test_every_outcome_has_a_case():
    assert {case.outcome for case in CASES.values()} == {*Outcome}


@pytest.mark.parametrize("name", cases("found", "replace and join"))
def test_a_power_cut(name, stopped, tmp_path):
    run, tried = Start(name, stopped, tmp_path), []
    run.reset()
    recorder = Recorder(tmp_path, run.disk, run.told.exists)
    try:
        assert recorder.start([sys.executable, "-m", "tests.crash.starting", *run.first], cwd=ROOT).wait() == 0
    finally:
        recorder.close()
    assert len(recorder.moments) > 2
    for number, moment in enumerate(recorder.moments):
        for loss, tree in moment.outcomes(Random(number)):
            # With "some directories", a rename between two could lose both names, which no journal allows.
            if "some" not in loss and "zeroed" not in loss and (state := (moment.promised, used(tree))) not in tried:
                tried.append(state)
                shutil.rmtree(run.disk)
                write_tree(run.disk, tree)
                run.check_next(moment.promised, f"sync {number}, {loss}")


def full_from(number, syncs):
    """From one sync on, new files stay empty. LevelDB's own writes are the subject of `test_full_disk`."""

    def sync(descriptor):
        if next(syncs) >= number:
            if os.readlink(f"/proc/self/fd/{descriptor}").endswith(".new"):
                os.ftruncate(descriptor, 0)
            raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))

    return patch.multiple(os, fsync=sync, fdatasync=sync)


@pytest.mark.parametrize("name", cases("repair and rejoin", default="alone"))
def test_a_full_disk(name, stopped, tmp_path):
    run = Start(name, stopped, tmp_path)
    for number in count():
        run.reset()
        with full_from(number, syncs := count()), patch.object(command_line, "decide", wraps=decide) as decided:
            loaded = start(*run.first)
        assert decide(*decided.call_args.args) is run.case.outcome or "removed" in name
        assert loaded in (None, run.case.after), number
        if next(syncs) <= number:
            break
        run.check_next(run.told.exists(), f"sync {number}")
    assert number and loaded
