"""Starts makoredis or makoctl in a tenth of the time: forked from a process that has imported everything already.

Nearly all that a start takes is imports, 1 s of a processor, and the default run starts many hundred nodes. From its
command line on, such a process is what `makoredis` is; the tests of starting and stopping run the command itself.
"""

import ctypes
import faulthandler
import multiprocessing
import os
import signal
import subprocess
import sys
import time
from collections.abc import Sequence
from contextlib import suppress
from functools import cache
from multiprocessing import forkserver
from multiprocessing.context import ForkServerContext
from multiprocessing.process import BaseProcess
from pathlib import Path
from tempfile import NamedTemporaryFile

from tools.server_command import ROOT, is_current

MAKOREDIS = "import sys; from makoredis.command_line import main; sys.exit(main())"
MAKOCTL = "import sys; from makoredis.admin.ctl.makoctl import main; sys.exit(main())"
RUN_SECONDS = 120.0
_CLONE_NEWNET = 0x40000000
_MADV_POPULATE_READ = 22
_libc = ctypes.CDLL(None, use_errno=True)


class ForkedProcess:
    """A running makoredis, with the methods of `subprocess.Popen` that tests use."""

    def __init__(self, process: BaseProcess, words: Sequence[str]) -> None:
        self._process = process
        self._words = words
        assert process.pid is not None
        self.pid: int = process.pid

    def poll(self) -> int | None:
        """The exit status, or minus the signal that ended it; None while it runs."""
        return self._process.exitcode

    def wait(self, timeout: float | None = None) -> int:
        """Waits for the exit status.

        Raises: subprocess.TimeoutExpired.
        """
        self._process.join(timeout)
        if (status := self.poll()) is None:
            assert timeout is not None
            raise subprocess.TimeoutExpired(list(self._words), timeout)
        return status

    def send_signal(self, number: int) -> None:
        if self.poll() is None:
            os.kill(self.pid, number)

    def terminate(self) -> None:
        self.send_signal(signal.SIGTERM)

    def kill(self) -> None:
        self.send_signal(signal.SIGKILL)


def pause(pid: int) -> None:
    """Sends SIGSTOP, and returns when every thread has stopped or ended. Until then the process goes on working."""
    os.kill(pid, signal.SIGSTOP)
    deadline = time.monotonic() + RUN_SECONDS
    for stat in list(Path(f"/proc/{pid}/task").glob("*/stat")):
        with suppress(FileNotFoundError, ProcessLookupError):
            while stat.read_text().rpartition(") ")[2][0] not in "TZX":
                assert time.monotonic() < deadline, f"process {pid} does not stop"
                time.sleep(0.002)


def start_forked(
    words: Sequence[object], log_path: Path, network: str = "", *, program: str = MAKOREDIS
) -> ForkedProcess:
    """Starts makoredis with these words behind the command, its output appended to a file.

    Args:
        network: the name of the network namespace that it is in, if not that of the test.
        program: as for `python -c`.
    """
    log_path.touch()
    argv = list(map(str, words))
    process = _fork_server().Process(target=_run, args=(program, argv, log_path, {**os.environ}, network), daemon=True)
    process.start()
    return ForkedProcess(process, argv)


def run_forked(*words: object) -> tuple[int, str]:
    """Runs makoredis to its end. Returns the exit status, and all that it has printed."""
    with NamedTemporaryFile("r") as log:
        process = start_forked(words, Path(log.name))
        try:
            return process.wait(RUN_SECONDS), log.read()
        finally:
            process.kill()


@cache
def _fork_server() -> ForkServerContext:
    """Where processes are forked. It has the package that `server_command` would run."""
    from unittest.mock import patch  # every forked process imports this module

    context = multiprocessing.get_context("forkserver")
    context.set_forkserver_preload(["preloaded"])
    # Newer Pythons pass their path on; older ones only the environment.
    here = str(Path(__file__).parent)
    path = [each for each in sys.path if not is_current() or Path(each).resolve() != ROOT]
    environment = {"PYTHONPATH": os.pathsep.join(filter(None, [os.environ.get("PYTHONPATH"), here]))}
    if is_current():
        environment["PYTHONSAFEPATH"] = "1"  # as -P does
    with patch.dict(os.environ, environment), patch.object(sys, "path", [*path, here]):
        forkserver.ensure_running()
    return context


def enter_network(namespace: int) -> None:
    """Has the sockets that this thread makes from now on belong to a network namespace. Raises: OSError."""
    if _libc.setns(namespace, _CLONE_NEWNET):
        raise OSError(ctypes.get_errno(), "setns")


def _map_code() -> None:
    """Makes the code of Python and of the compiled modules resident, which a fork does not inherit.

    Otherwise a node grows by about 4 MB in its first second, and now and then takes a checkpoint to reclaim them.
    """
    for line in Path("/proc/self/maps").read_text().splitlines():
        span, access, *_, name = line.split()
        if access == "r-xp" and Path(name).name.startswith(("python", "libpython", "hot__mypyc")):
            start, end = (int(address, 16) for address in span.split("-"))
            _libc.madvise(ctypes.c_void_p(start), ctypes.c_size_t(end - start), _MADV_POPULATE_READ)


def _run(program: str, words: list[str], log_path: Path, environment: dict[str, str], network: str) -> None:
    """What the new process does, from the state that a command has when it begins."""
    output = os.open(log_path, os.O_WRONLY | os.O_APPEND)
    for standard in (1, 2):
        os.dup2(output, standard)
    os.close(output)
    for stream in (sys.stdout, sys.stderr):
        stream.reconfigure(write_through=True)
    faulthandler.enable()
    signal.signal(signal.SIGINT, signal.default_int_handler)
    signal.signal(signal.SIGHUP, signal.SIG_DFL)  # the tests may run under nohup
    if network:
        with open(f"/run/netns/{network}", "rb") as namespace:
            enter_network(namespace.fileno())
    os.environ.clear()
    os.environ.update(environment)
    os.chdir(ROOT)
    assert "preloaded" in sys.modules, "the fork server hides an ImportError: try `python -m tests.preloaded`"
    _map_code()
    sys.argv[1:] = words
    exec(program, {})
