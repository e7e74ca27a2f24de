"""Reads an audit log."""

import json
from pathlib import Path
from typing import Any


class AuditLog:
    def __init__(self, path: Path) -> None:
        self.path = path
        self._taken = 0

    def lines(self) -> list[dict[str, Any]]:
        """A line that is being written is left out."""
        return [json.loads(line) for line in self.path.read_bytes().split(b"\n")[:-1]]

    def take(self, *fields: str) -> list[tuple[Any, ...]]:
        """Some fields of the lines since the last call."""
        lines = self.lines()
        new, self._taken = lines[self._taken :], len(lines)
        return [tuple(map(line.get, fields or ("event", "user", "command", "outcome"))) for line in new]
