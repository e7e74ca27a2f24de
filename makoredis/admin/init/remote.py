"""Reaches the hosts of a folder of `makoredis init`: their nodes as the administrator, and their root by ssh."""

import os
import shlex
import subprocess
from contextlib import closing
from pathlib import Path
from typing import Any

from makoredis.admin.init.folder import OPERATOR, PROGRAMS, Folder, shipped
from makoredis.client.profile import read_profile
from makoredis.client.wire import Address, Failed, Wire, plain

ASK_SECONDS = 10.0
SSH_USER_HELP = "root, or a user with sudo without a password (default: that of ssh)"


class Remote:
    """Its methods raise Failed, Refused and OSError."""

    def __init__(self, folder: Folder, user: str | None, timeout_seconds: float) -> None:
        self._user, self._timeout_seconds, self._port = user, timeout_seconds, folder.plan.ports.tls_port
        self._login = read_profile(folder.path / OPERATOR / "admin.profile")
        self._tls = folder.tls(folder.authority.trusted())

    def ssh(self, host: str, *words: str, stdin: Path | None = None) -> str:
        """Runs a step of programs.sh as root. Returns its output; its errors go to the terminal."""
        step = shlex.join(["sh", "-c", shipped(f"init/{PROGRAMS}").decode(), PROGRAMS, *words])
        remote = f'exec $([ "$(id -u)" = 0 ] || echo sudo) {step}'
        command = ["ssh", "--", f"{self._user}@{host}" if self._user else host, remote]
        try:
            with open(stdin or os.devnull, "rb") as source:
                done = subprocess.run(command, stdin=source, stdout=subprocess.PIPE, timeout=self._timeout_seconds)
        except subprocess.TimeoutExpired:
            raise Failed(f"`{' '.join(words)}` has not ended on {host} in {self._timeout_seconds:g} s") from None
        if done.returncode:
            raise Failed(f"`{' '.join(words)}` has failed on {host}, with status {done.returncode}")
        return done.stdout.decode(errors="replace")

    def ask(self, host: str, *words: bytes) -> Any:
        address = Address(host, self._port, self._login.user or "default", self._login.password, self._tls)
        with closing(Wire(address, ASK_SECONDS)) as wire:
            wire.ask(b"HELLO", b"3")
            return plain(wire.ask(*words))
