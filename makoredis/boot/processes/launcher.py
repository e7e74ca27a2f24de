"""Starts all nodes of a configuration file on this machine as child processes, and stops them together.

Their output appears here line by line behind the node's name. A node that ends is reported, and the others go on: that
is what they are replicas for. When this process is killed, the nodes notice the end of their standard input and stop in
order: otherwise they would keep their ports, unseen.
"""

import re
import signal
import subprocess
import sys
from collections.abc import AsyncIterator, Callable
from functools import partial
from pathlib import Path

import trio

from makoredis.base import console
from makoredis.base.config import FileConfig
from makoredis.boot.start.serving import wait_for_end_of_stdin

STOP_SECONDS_MAX = 15.0
"""For a node to end after SIGTERM; then it is killed."""
_READY = re.compile(rb" info: makoredis \S+: ready on ")
OnReady = Callable[[dict[str, int]], None]


def launch(file: FileConfig, path: Path, on_ready: OnReady | None = None, *, stops_with_stdin: bool = False) -> int:
    """Runs every node of the file until Ctrl-C or until all have ended. Returns the exit status.

    Args:
        on_ready: gets the process ids by node name, once all nodes are ready.
    """
    return trio.run(_launch, file, path, on_ready, stops_with_stdin)


async def _launch(file: FileConfig, path: Path, on_ready: OnReady | None, stops_with_stdin: bool) -> int:
    names = [node.name for node in file.nodes]
    width = max(map(len, names))
    stopping = trio.Event()
    starting = set(names)

    def note_ready(name: str) -> None:
        starting.discard(name)
        if not starting and on_ready is not None:
            on_ready({each: child.pid for each, child in children.items()})

    # From before the first node is there: a signal that comes while they are started is for all of them.
    with trio.open_signal_receiver(signal.SIGINT, signal.SIGTERM) as signals:
        children = {name: await _start(path, name) for name in names}
        async with trio.open_nursery() as nursery:
            nursery.start_soon(_stop_on_signal, children, signals, stopping)
            if stops_with_stdin:
                nursery.start_soon(_stop_with_stdin, children, stopping)
            async with trio.open_nursery() as readers:
                for name, child in children.items():
                    readers.start_soon(_show_output, name.ljust(width), child, stopping, partial(note_ready, name))
            nursery.cancel_scope.cancel()
    return max(0 if _was_starting(child, stopping) else abs(child.returncode or 0) for child in children.values())


async def _start(path: Path, name: str) -> trio.Process:
    # Python looks in the working directory first, where other sources may lie than those that run here.
    same_code = [] if Path(__file__).parents[3] == Path.cwd() else ["-P"]
    command = [sys.executable, "-u", *same_code, "-m", "makoredis", "--config", str(path), "--node", name]
    return await trio.lowlevel.open_process(
        [*command, "--stop-with-stdin"],
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        start_new_session=True,
    )


async def _show_output(label: str, child: trio.Process, stopping: trio.Event, is_ready: Callable[[], None]) -> None:
    assert child.stdout is not None
    rest = b""
    async for chunk in child.stdout:
        *lines, rest = (rest + chunk).split(b"\n")
        for line in lines:
            console.say(f"{label} | {line.decode(errors='replace')}")
            if _READY.search(line):
                is_ready()
    status = await child.wait()
    if _was_starting(child, stopping):
        console.say(f"{label} | {console.line('info', 'exited before it was ready')}")
    else:
        console.say(f"{label} | {console.line('warning' if status else 'info', f'exited with status {status}')}")


def _was_starting(child: trio.Process, stopping: trio.Event) -> bool:
    """Whether a node was told to stop before it could do so in order; nothing had been acknowledged, so all is well."""
    return stopping.is_set() and child.returncode == -signal.SIGTERM


async def _stop_on_signal(children: dict[str, trio.Process], signals: AsyncIterator[int], stopping: trio.Event) -> None:
    """The first signal stops the nodes in order, a second one at once."""
    async with trio.open_nursery() as nursery:
        async for _ in signals:
            if stopping.is_set():
                _end(children, signal.SIGKILL)
            else:
                stopping.set()
                nursery.start_soon(_stop, children)


async def _stop_with_stdin(children: dict[str, trio.Process], stopping: trio.Event) -> None:
    await wait_for_end_of_stdin()
    if not stopping.is_set():
        stopping.set()
        await _stop(children)


async def _stop(children: dict[str, trio.Process]) -> None:
    _end(children, signal.SIGTERM)
    await trio.sleep(STOP_SECONDS_MAX)
    _end(children, signal.SIGKILL)


def _end(children: dict[str, trio.Process], number: signal.Signals) -> None:
    for child in children.values():
        if child.poll() is None:
            child.send_signal(number)
