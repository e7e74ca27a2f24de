"""The README's tour, followed in order in one folder: every command runs, and prints what the README shows.

Only the ports are changed, in the commands and in `conf/` alike, and `.venv` runs what the other tests run.
"""

import os
import pty
import re
import shlex
import shutil
import signal
import socket
import subprocess
import sys
import tty
from collections.abc import Iterator
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path

import pytest

from tests.cluster.processes import ROOT, WAIT_SECONDS, wait_for
from tools.ports import free_ports
from tools.server_command import is_current

PORT = re.compile(r"\b(?:6|7|9|16)38[0-2]\b")
PROMPT = re.compile(r"127\.0\.0\.1:(\d+)(?:\(TX\))?> (.*)")
READY = re.compile(r"ready on .*")


@dataclass
class Step:
    """A shell command, what is typed into it, and what the README shows below it."""

    command: str
    typed: list[str] = field(default_factory=list)
    shown: list[str] = field(default_factory=list)


def steps_of(tour: str) -> Iterator[Step]:
    for block in re.findall(r"^```\n(.*?)^```$", tour, re.MULTILINE | re.DOTALL):
        steps: list[Step] = []
        for line in filter(None, block.splitlines()):
            if line.startswith("$ "):
                steps.append(Step(line[2:]))
            elif prompt := PROMPT.fullmatch(line):
                steps = steps or [Step(f"redis-cli -p {prompt[1]}")]
                steps[-1].typed.append(prompt[2])
            elif not line.startswith("real "):  # of `time`, on stderr
                steps[-1].shown.append(line)
        yield from steps


def is_free(port: int) -> bool:
    with socket.socket() as probe:
        return probe.connect_ex(("127.0.0.1", port)) != 0


class Desk:
    """A checkout after `make setup`, and the terminals in which servers run."""

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        originals = [base + node for node in range(3) for base in (6380, 7380, 9380, 16380)]
        self.ports = dict(zip(originals, free_ports(len(originals))))
        self.servers: list[subprocess.Popen[bytes]] = []
        (folder / "conf").mkdir()
        for file in (ROOT / "conf").glob("*.yml"):
            (folder / "conf" / file.name).write_text(self.with_free_ports(file.read_text()))
        (folder / "Makefile").write_text(self.with_free_ports((ROOT / "Makefile").read_text()))
        for name in ("setup.py", "pyproject.toml", "makoredis", "makobench", "resp"):
            (folder / name).symlink_to(ROOT / name)
        (folder / ".venv/bin").mkdir(parents=True)
        python = shlex.join([sys.executable, "-P"] if is_current() else [sys.executable])
        for name, module in {"makoredis": "makoredis", "makoctl": "makoredis.admin.ctl.makoctl"}.items():
            program = folder / ".venv/bin" / name
            default = f"--port {self.ports[6380]}" if name == "makoctl" else ""
            program.write_text(f'#!/bin/sh\nexec {python} -m {module} {default} "$@"\n')
            program.chmod(0o755)
        for stamp in (".packages", ".ready"):
            (folder / ".venv" / stamp).touch()

    def with_free_ports(self, text: str) -> str:
        return PORT.sub(lambda found: str(self.ports[int(found[0])]), text)

    def _spawn(self, command: str, **streams: object) -> "subprocess.Popen[bytes]":
        environment = {"PATH": os.environ["PATH"], "HOME": str(self.folder)}  # without an outer make's variables
        words = ["bash", "-c", command]
        return subprocess.Popen(words, cwd=self.folder, env=environment, start_new_session=True, **streams)

    def start(self, step: Step) -> None:
        """Leaves a server running, once it has printed its banners."""
        banners = [READY.search(line)[0] for line in step.shown]
        for original in (6380, 6381, 6382):
            if any(f":{self.ports[original]};" in banner for banner in banners):
                ports = [self.ports[original + offset] for offset in (0, 3000, 10_000)]
                wait_for(lambda ports=ports: all(map(is_free, ports)), f"the ports for `{step.command}` are free")
        log = self.folder / f"terminal-{len(self.servers)}.txt"
        with log.open("wb") as output:
            self.servers.append(self._spawn(step.command, stdin=subprocess.DEVNULL, stdout=output, stderr=output))

        def printed() -> list[str]:
            assert self.servers[-1].poll() is None, f"`{step.command}` has ended:\n{log.read_text()}"
            found = READY.findall(log.read_text())
            return found if len(found) == len(banners) else []

        found = wait_for(printed, f"`{step.command}` is ready")
        for banner in banners:
            pattern = re.sub(r"\d+\\\.\d+\\ s\b", r"\\S+ s", re.escape(banner)).replace("…", ".*")
            assert any(re.fullmatch(pattern, line) for line in found), (banner, found)

    def run(self, step: Step) -> list[str]:
        """The lines that a command prints on a terminal, where redis-cli quotes and numbers its replies."""
        reader, terminal = pty.openpty()
        tty.setraw(terminal)
        process = self._spawn(step.command, stdin=subprocess.PIPE, stdout=terminal, stderr=subprocess.PIPE)
        os.close(terminal)
        _, errors = process.communicate("".join(f"{line}\n" for line in step.typed).encode(), WAIT_SECONDS)
        output = b""
        with open(reader, "rb", buffering=0) as screen, suppress(OSError):  # a terminal ends with EIO
            while chunk := screen.read(4096):
                output += chunk
        assert process.returncode == 0, (step.command, output, errors)
        # redis-cli adds the time that a command took, if it was slow.
        return [line for line in output.decode().splitlines() if not re.fullmatch(r"\(\d+\.\d+s\)", line)]

    def close(self) -> None:
        """Nodes of a launcher stop by themselves when it is gone."""
        for server in self.servers:
            if server.poll() is None:
                os.killpg(server.pid, signal.SIGKILL)
            server.wait()
        wait_for(lambda: all(map(is_free, self.ports.values())), "all nodes have ended")


@pytest.mark.skipif(not (shutil.which("redis-cli") and shutil.which("make")), reason="needs redis-cli and make")
def test_the_tour_works_in_order(tmp_path: Path) -> None:
    readme = (ROOT / "README.md").read_text(encoding="utf-8")
    desk = Desk(tmp_path)
    steps = list(steps_of(desk.with_free_ports(readme[readme.index("## A tour") : readme.index("## From Redis")])))
    assert all(any(words in step.command for step in steps) for words in ("make run", "3replica.yml", "3shard.yml"))
    try:
        for step in steps:
            if any(map(READY.search, step.shown)):
                desk.start(step)
            else:
                assert desk.run(step) == step.shown, step.command
    finally:
        desk.close()
