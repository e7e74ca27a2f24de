"""A damaged node's side of its repair: what it reports, and what it makes of the responses (docs/adr/0155)."""

from contextlib import suppress
from pathlib import Path

from makoredis.base import console
from makoredis.cluster.net.messages import DamageReport, RepairVerdict
from makoredis.cluster.settings import NodeSettings
from makoredis.storage.directory import store_bytes
from makoredis.storage.space import DiskSpace

REPORT_SECONDS = 0.5
ADVICE_SECONDS = 10.0
"""A node that has heard no metadata leader for this long logs that."""
NO_LEADER = "the other nodes have no majority, or cannot be reached"
NO_MEMBER = "the node is not a member; start it with --repair to add it again"


def repair_bytes(directory: Path) -> int:
    """Returns the space for a new copy of a store. A snapshot is a file until it is installed. Raises: OSError."""
    return 2 * store_bytes(directory)


class Damage:
    """The damage of this node. A running node has one, and so does a process whose store cannot be opened.

    Attributes:
        verdict: the latest response.
    """

    def __init__(self, reason: str, directory: Path, settings: NodeSettings, now: float) -> None:
        self.reason = reason.encode(errors="replace").decode()  # it has a path, and messages need UTF-8
        self.verdict = RepairVerdict()
        self._directory = directory
        self._space = DiskSpace(
            directory, free_bytes_min=settings.disk_free_bytes_min, ballast_bytes=settings.disk_ballast_bytes
        )
        self._heard_at = now
        self._report_due = now
        self._logged = {""}

    def due_report(self, now: float) -> DamageReport | None:
        """Returns the report for all peers, if it is time for one."""
        if now < self._report_due:
            return None
        self._report_due = now + REPORT_SECONDS
        if now - self._heard_at > ADVICE_SECONDS and not self.verdict.is_final:
            self.hear(RepairVerdict(NO_LEADER), now)
        return DamageReport(self.reason, self.missing_bytes() <= 0, self.verdict.obstacle)

    def missing_bytes(self) -> int:
        """Returns how much more disk space a repair needs."""
        with suppress(OSError):
            return repair_bytes(self._directory) - self._space.spare_bytes()
        return 0

    def hear(self, verdict: RepairVerdict, now: float) -> None:
        """Takes a response, and logs each obstacle once."""
        if self.verdict.is_removed:
            return
        self.verdict, self._heard_at = verdict, now
        if verdict.obstacle not in self._logged and not verdict.is_final:
            self._logged.add(verdict.obstacle)
            missing = self.missing_bytes()
            room = f"; free {-(-missing // 10**6):,} MB below {self._directory}" if missing > 0 else ""
            console.log("warning", f"the repair of this node waits: {verdict.obstacle}{room}")
