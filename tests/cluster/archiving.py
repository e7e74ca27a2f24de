"""What the tests of archives share: an archiver process, and makoctl's other commands in the test's own process."""

import io
import json
import signal
import subprocess
import sys
import time
from contextlib import redirect_stderr, redirect_stdout
from pathlib import Path
from typing import Any

from makoredis.admin.ctl.makoctl import main
from makoredis.copying.archive.moments import moment_text, parse_moment
from tests.cluster.processes import ROOT, WAIT_SECONDS, Node, wait_for
from tests.forked_process import MAKOCTL, ForkedProcess, start_forked

QUICK = (
    "from makoredis.copying.archive import archiver, follower; "
    f"archiver.ROUND_SECONDS = 0.1; archiver.LEASE_SECONDS = 3; follower.GAP_SECONDS_MIN = 0.5; {MAKOCTL}"
)


def now_ts() -> int:
    return time.time_ns() // 1000


def ts_of(text: str) -> int:
    ts = parse_moment(text, 0)
    assert ts is not None
    return ts


def ctl(*words: object, status: int = 0) -> dict[str, Any]:
    """What `makoctl --json` prints."""
    out, err = io.StringIO(), io.StringIO()
    with redirect_stdout(out), redirect_stderr(err):
        assert main(["--json", *map(str, words)]) == status, out.getvalue() + err.getvalue()
    found: dict[str, Any] = json.loads(out.getvalue())
    return found


class Archiver:
    """`makoctl archive`, with shorter waits unless `is_quick` is false. As a context manager it leaves no process."""

    def __init__(self, folder: Path, place: object = None, *, key: Path | None = None, is_quick: bool = True) -> None:
        self.place = [str(place or folder / "archive"), *(["--key-file", str(key)] if key else [])]
        self.log_path = folder / "archiver.log"
        self.process: subprocess.Popen[bytes] | ForkedProcess | None = None
        self.program = QUICK if is_quick else MAKOCTL

    def start(self, node: Node, *options: str, tree: Path = ROOT) -> "Archiver":
        assert self.process is None
        words = ["--port", str(node.port), "archive", *self.place, *options]
        if tree == ROOT:
            self.process = start_forked(words, self.log_path, program=self.program)
            return self
        with self.log_path.open("ab") as log:
            # Up to 0.10.0, these modules were in the package admin.
            program = self.program.replace("copying.archive", "admin.archive").replace("admin.ctl.", "admin.")
            command = [sys.executable, "-c", program, *words]
            self.process = subprocess.Popen(command, cwd=tree, stdout=log, stderr=log)
        return self

    def stop(self, number: int = signal.SIGTERM) -> int:
        assert self.process is not None
        self.process.send_signal(number)
        status = self.process.wait(WAIT_SECONDS)
        self.process = None
        return status

    def kill(self) -> None:
        if self.process is not None:
            self.stop(signal.SIGKILL)

    def output(self) -> str:
        return self.log_path.read_text()

    def status(self, *options: str, status: int = 0) -> dict[str, Any]:
        return ctl("archive-status", *self.place, *options, status=status)

    def wait(self, seconds: float = WAIT_SECONDS) -> int:
        """Returns the present moment, as soon as it can be restored."""

        def newest_ts() -> int:
            assert self.process is not None and self.process.poll() is None, "the archiver has ended"
            time.sleep(0.1)
            latest = self.status()["latest"] if "archiving" in self.output() else None
            return ts_of(latest) if latest else 0

        wait_for(newest_ts, "a moment is restorable", seconds)
        ts = now_ts()
        wait_for(lambda: newest_ts() >= ts, "the present is restorable", seconds)
        if not any(ts_of(each["from"]) <= ts <= ts_of(each["to"]) for each in self.status()["periods"]):
            return self.wait(seconds)  # it was in a gap
        return ts

    def restore(self, node: Node, at: int | str, status: int = 0) -> dict[str, Any]:
        text = at if isinstance(at, str) else moment_text(at)
        return ctl("--port", node.port, "restore", "--replace", "--at", text, *self.place, status=status)

    def __enter__(self) -> "Archiver":
        return self

    def __exit__(self, kind: object, error: BaseException | None, trace: object) -> None:
        self.kill()
        if error is not None and self.log_path.exists():
            error.add_note(f"--- archiver\n{self.output()}")
