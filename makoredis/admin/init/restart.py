"""`makoredis restart` restarts or upgrades a cluster of `makoredis init` by ssh, one node at a time (docs/adr/0347).

* A node is stopped only while the cluster is healthy, and the leader goes last, so the leadership moves once.
* A node that does not become healthy gets its old version back, and the run ends.
* `operator/restart.json` names the host of each step before that begins, so the next call continues a killed run.
"""

import argparse
import fcntl
import hashlib
import secrets
import sys
import time
from collections.abc import Callable, Collection
from pathlib import Path
from typing import Any

import msgspec

from makoredis.admin.init import package
from makoredis.admin.init.folder import OPERATOR, Folder
from makoredis.admin.init.remote import SSH_USER_HELP, Remote
from makoredis.admin.options import arguments
from makoredis.admin.tools.key_tools import carry_out
from makoredis.base.files import replace_file
from makoredis.base.uptime import monotonic
from makoredis.client.progress import write_quietly
from makoredis.client.wire import Failed, Refused

NODE_UNIT, ARCHIVER_UNIT = "makoredis@node", "makoredis-archive"
TIMEOUT_SECONDS = 600.0
POLL_SECONDS = 0.5
STEADY_SECONDS = 3.0
"""A restarted node must stay healthy for this long. That also gives the clients time to return to it."""


class Progress(msgspec.Struct):
    """This is how far a run has come."""

    package: str
    """This is the SHA-256 hash of the new package; empty without one."""
    run: str = msgspec.field(default_factory=lambda: secrets.token_hex(8))
    """Each host notes its old version under this id."""
    done: list[str] = []
    current: str = ""
    """This host's node may be down, and may have either version."""


def main(words: list[str]) -> int:
    """Returns the exit status."""
    parser = argparse.ArgumentParser(
        prog="makoredis restart",
        description="Restart or upgrade a cluster of `makoredis init`, one node at a time, and then its archiver.",
    )
    add = parser.add_argument
    folder = "the folder of `makoredis init` (default: makoredis-cluster)"
    add("folder", nargs="?", default="makoredis-cluster", type=arguments.directory, help=folder)
    add("--package", type=package.package_file, metavar="FILE", help=f"upgrade to {package.HELP}")
    add("--ssh-user", metavar="USER", help=SSH_USER_HELP)
    timeout = f"how long a node may take to start, and to become healthy (default: {TIMEOUT_SECONDS:.0f})"
    add("--timeout", type=arguments.timeout, default=TIMEOUT_SECONDS, metavar="SECONDS", help=timeout)
    options = parser.parse_args(words)
    return carry_out(lambda: _locked(options), options.folder)


def _locked(options: argparse.Namespace) -> str:
    folder = Folder(Path(options.folder))
    with (folder.path / OPERATOR / "restart.lock").open("w") as lock:
        try:
            fcntl.flock(lock, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            raise Failed(f"another `makoredis restart` is running for {folder.path}") from None
        return Restart(folder, options.package, options.ssh_user, options.timeout).run()


def _say(text: str) -> None:
    write_quietly(sys.stdout, f"{text}\n")


class Restart:
    """One call of the command. Its methods raise Failed, Refused and OSError."""

    def __init__(self, folder: Folder, new: Path | None, user: str | None, timeout_seconds: float) -> None:
        self._folder, self._package, self._timeout_seconds = folder, new, timeout_seconds
        self._hosts = [*folder.plan.zones]
        self._file = folder.path / OPERATOR / "restart.json"
        self._remote = Remote(folder, user, timeout_seconds)
        self._progress = self._read_progress(hashlib.sha256(new.read_bytes()).hexdigest() if new else "")
        self._unpacked: dict[str, str] = {}
        """This has the package's folder on each host."""

    def _read_progress(self, digest: str) -> Progress:
        if not self._file.exists():
            return Progress(digest)
        try:
            progress = msgspec.json.decode(self._file.read_bytes(), type=Progress)
        except ValueError as error:
            raise Failed(f"{self._file} is damaged ({error}); delete it to begin again") from None
        if progress.package != digest:
            raise Failed(
                f"an unfinished restart has {'another' if progress.package else 'no'} --package; repeat its command to "
                f"continue, or delete {self._file} to begin again"
            )
        return progress

    def _save(self) -> None:
        replace_file(self._file, msgspec.json.encode(self._progress) + b"\n", 0o600)

    def run(self) -> str:
        """Returns the last lines of the output."""
        progress = self._progress
        if not self._file.exists() and (trouble := self._trouble()):
            raise Failed(f"{trouble}. Nothing was restarted; begin when `makoctl health` has status 0")
        for host in self._folder.plan.hosts():  # a host that cannot be reached shows before any node stops
            self._ssh(host, "keep", progress.run)
            if self._package:
                self._unpacked[host] = self._ssh(host, "unpack", stdin=self._package).splitlines()[-1]
        if progress.current in self._hosts:
            self._require(lambda: self._trouble(without=progress.current), "the restart does not continue")
            self._restart_node(progress.current)
        while left := [host for host in self._hosts if host not in progress.done]:
            self._require(self._trouble, "the next node was not stopped")
            self._restart_node(min(left, key=self._leads))
        self._restart_archiver(self._folder.plan.archiver)
        if self._package:
            self._folder.set_package(self._package)
        self._file.unlink()
        warnings = self._ask(self._hosts[0], b"STATUS", b"LOCAL")["warnings"]
        return "\n".join(["all nodes and the archiver have restarted, and the cluster is healthy", *warnings])

    def _restart_node(self, host: str) -> None:
        self._progress.current = host
        self._save()
        _say(f"{host}: restarting the node")
        try:
            self._start(host, NODE_UNIT)
            self._await_health(host)
        except Failed as error:
            self._roll_back_node(host, error)
        self._progress.done.append(host)
        self._progress.current = ""
        self._save()

    def _await_health(self, host: str) -> None:
        if trouble := self._wait(lambda: self._trouble(asked=[host]), STEADY_SECONDS):
            raise Failed(trouble)

    def _roll_back_node(self, host: str, cause: Failed) -> None:
        """Always raises Failed. If the old version cannot be started, the next call continues at this host."""
        log = f"see `journalctl -u {NODE_UNIT}` there"
        if not self._package:
            raise Failed(f"{cause}; {log}. No further node was stopped; run this again to continue")
        if self._answers(host) and (other := self._trouble(without=host)):  # the majority may need its vote
            raise Failed(f"{other}, so {host} was not stopped again. Run this again to continue")
        _say(f"{cause}\n{host}: putting the old version back")
        self._ssh(host, "restore", self._progress.run, "makoredis", "makoctl", "makobench")
        self._ssh(host, "restart", NODE_UNIT)
        self._await_health(host)
        self._file.unlink()
        upgraded = f"The new version runs on {', '.join(self._progress.done) or 'no host'}"
        raise Failed(f"the new version has failed on {host}, which runs its old one again; {log}. {upgraded}")

    def _restart_archiver(self, host: str) -> None:
        _say(f"{host}: restarting the archiver")
        try:
            self._start(host, ARCHIVER_UNIT)
            before = self._archived_until()
            if trouble := self._wait(lambda: "" if self._archived_until() > before else "the archive does not advance"):
                raise Failed(trouble)
        except Failed as error:
            if self._package:
                self._ssh(host, "restore", self._progress.run, "makoctl")
                self._ssh(host, "restart", ARCHIVER_UNIT)
            raise Failed(
                f"all nodes have restarted, but {error}; see `journalctl -u {ARCHIVER_UNIT}` on {host}. The archiver "
                "has its old version; run this again to continue"
            ) from None
        self._require(self._trouble, "all nodes and the archiver have restarted")

    def _start(self, host: str, unit: str) -> None:
        if self._package:
            self._ssh(host, "link", self._unpacked[host])
        self._ssh(host, "restart", unit)

    def _ssh(self, host: str, *words: str, stdin: Path | None = None) -> str:
        return self._remote.ssh(host, *words, stdin=stdin)

    def _ask(self, host: str, *words: bytes) -> Any:
        return self._remote.ask(host, b"MAKO", *words)

    def _answers(self, host: str) -> bool:
        try:
            return bool(self._ask(host, b"STATUS", b"LOCAL"))
        except Refused:
            return False

    def _leads(self, host: str) -> int:
        status = self._ask(host, b"STATUS", b"LOCAL")
        return sum(shard["leader"] == status["answered_by"] for shard in status["shards"])

    def _archived_until(self) -> int:
        archives = self._ask(self._hosts[0], b"STATUS", b"LOCAL")["archives"]
        return max([0, *(each["restorable_ts"] or 0 for each in archives)])

    def _trouble(self, asked: Collection[str] = (), without: str = "") -> str:
        """Returns why a host's node finds the cluster not healthy; empty if none does.

        Args:
            asked: by default, all hosts.
            without: this host's node may be down. The others must then be up, and serve all shards.
        """
        for host in asked or [each for each in self._hosts if each != without]:
            try:
                health = self._ask(host, b"HEALTH")
            except Refused as error:
                return f"{host} does not answer: {error}"
            if health["verdict"] == "unavailable" or (health["verdict"] != "healthy" and not without):
                return f"{host} finds the cluster {health['verdict']}: {'; '.join(health['reasons'])}"
        return ""

    def _require(self, trouble_of: Callable[[], str], consequence: str) -> None:
        if trouble := self._wait(trouble_of):
            raise Failed(f"{trouble}; {consequence}. Run this again to continue")

    def _wait(self, trouble_of: Callable[[], str], steady_seconds: float = 0.0) -> str:
        """Waits until there has been no trouble for `steady_seconds`. Returns the trouble that outlasts the timeout."""
        troubled_at = began = monotonic()
        while True:
            if trouble := trouble_of():
                troubled_at = monotonic()
                if troubled_at - began > self._timeout_seconds:
                    return trouble
            elif monotonic() - troubled_at >= steady_seconds:
                return ""
            time.sleep(POLL_SECONDS)
