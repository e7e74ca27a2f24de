"""Real makoredis processes that are started by their command lines alone, without a configuration file."""

import json
from pathlib import Path
from typing import Any

import redis

from tests.cluster.processes import WAIT_SECONDS, wait_for
from tests.forked_process import ForkedProcess, start_forked
from tools.ports import free_series


class Command:
    """One directory and one port, and the process that has them."""

    def __init__(self, folder: Path, name: str) -> None:
        self.port = free_series()
        self.host = "127.0.0.1"
        self.password = ""
        self.namespace = ""
        self.data = folder / name
        self.log_path = folder / f"{name}.log"
        self.process: ForkedProcess | None = None
        self._seen = 0

    @property
    def address(self) -> str:
        return f"{self.host}:{self.port}"

    def run(self, *words: str) -> "Command":
        """Starts it with exactly these words."""
        self._seen = self.log_path.stat().st_size if self.log_path.exists() else 0
        self.process = start_forked(words, self.log_path, self.namespace)
        return self

    def start(self, *words: str) -> "Command":
        return self.run("--port", str(self.port), "--dir", str(self.data), *words)

    def ready(self) -> "Command":
        wait_for(lambda: "ready on" in self.output() or self.process.poll() is not None, "the ready line")
        assert self.process.poll() is None, self.output()
        return self

    def output(self) -> str:
        """Since the last start."""
        return self.log_path.read_bytes()[self._seen :].decode()

    def refusal(self) -> str:
        """The one line with which it exits."""
        assert self.process.wait(WAIT_SECONDS) == 1, self.output()
        (line,) = self.output().splitlines()
        return line

    def stop(self) -> int:
        self.process.terminate()
        return self.process.wait(WAIT_SECONDS)

    def kill(self) -> None:
        if self.process is not None:
            self.process.kill()
            self.process.wait()

    def client(self, **options: Any) -> Any:
        defaults = {"port": self.port, "password": self.password or None, "socket_timeout": 60, "retry": None}
        return redis.Redis(self.host, **{**defaults, **options})

    def status(self) -> dict[str, Any]:
        with self.client(protocol=3, decode_responses=True) as client:
            return client.execute_command("MAKO", "STATUS")

    def members(self) -> list[int]:
        return [node["id"] for node in self.status()["nodes"]]

    def voters(self) -> list[int]:
        """Those of both the metadata group and the first shard; none while either is changing."""
        status = self.status()
        shard = status["shards"][0]
        of_shard = {each["node"] for each in shard["replicas"] if each["role"] in ("voter", "leader")}
        voters = [node["id"] for node in status["nodes"] if node["role"] in ("voter", "leader")]
        return [] if status["is_changing"] or shard["is_changing"] or {*voters} != of_shard else voters

    def node_id(self) -> int:
        return json.loads((self.data / "identity.json").read_text())["node_id"]


class Commands:
    """Makes them. As a context manager it leaves no process behind, and adds their output to a failure."""

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        self.all: list[Command] = []

    def new(self) -> Command:
        self.all.append(Command(self.folder, f"node{len(self.all) + 1}"))
        return self.all[-1]

    def __enter__(self) -> "Commands":
        return self

    def __exit__(self, kind: object, error: BaseException | None, traceback: object) -> None:
        for each in self.all:
            each.kill()
            if error is not None and each.log_path.exists():
                error.add_note("\n".join([f"--- {each.data.name}", *each.log_path.read_text().splitlines()[-40:]]))
