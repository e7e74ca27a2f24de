"""Serves the HTTP port from the surveys of the cluster, and keeps what they have gathered.

So a later request fetches only what is new, and a node's history outlives the node.
"""

import time
from collections.abc import Callable, Mapping
from math import inf

from makoredis.health.redaction import without_names
from makoredis.health.reports import Report
from makoredis.health.survey import Survey
from makoredis.health.verdict import Facts, summary
from makoredis.web.history import History, charts, recent_events
from makoredis.web.tasks import Slots, Task, suspend

REUSE_SECONDS = 0.5
"""HTTP requests within this time share one survey, however many consoles are open."""


class ClusterView:
    """The last survey, and the history that all surveys have brought."""

    def __init__(self, survey: Survey, now: Callable[[], float]) -> None:
        self._survey = survey
        self._now = now
        self._histories: dict[int, History] = {}
        self._lock = Slots(1)
        self._overview: Facts = {}
        self._up: list[int] = []
        self._gathered_at = -inf

    async def health(self, task: Task) -> Facts:
        """Returns what MAKO HEALTH does, without the names of keys."""
        await self._refresh(task)
        return summary(self._overview)

    async def cluster(self, task: Task, since: int) -> Facts:
        """Everything that the console shows, with the charts from a time on."""
        await self._refresh(task)
        shown = {"charts": charts(self._histories, self._up, since), "events": recent_events(self._histories)}
        now = time.time()
        return {"time": now, **self._overview, **shown, "slow_commands": self._survey.slow_commands.slowest(now)}

    async def _refresh(self, task: Task) -> None:
        try:
            await self._lock.acquire(task)
            if self._now() - self._gathered_at > REUSE_SECONDS:
                self._add(*await self._gather(task, {node: each.latest for node, each in self._histories.items()}))
                self._gathered_at = self._now()
                await task.share()
        finally:
            self._lock.release(task)

    async def _gather(self, task: Task, since: Mapping[int, int]) -> tuple[Facts, list[Report]]:
        results: list[tuple[Facts, list[Report]]] = []

        def done(facts: Facts, reports: list[Report]) -> None:
            results.append((facts, reports))
            task.wake()

        self._survey.gather(lambda node: since.get(node, 0), done)
        while not results:
            await suspend()
        return results[0]

    def _add(self, facts: Facts, reports: list[Report]) -> None:
        for report in reports:
            self._histories.setdefault(report.state.node, History()).add(report)
        up = {facts["node"], *(node["id"] for node in facts["nodes"] if node["health"] == "up")}
        self._overview, self._up = without_names(facts), [node for node in self._histories if node in up]
        for node, history in list(self._histories.items()):
            history.trim(time.time())
            if not history.samples and node not in up:
                del self._histories[node]
