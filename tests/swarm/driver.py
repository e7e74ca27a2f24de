"""What both drivers have in common.

A driver has the `nodes`, a clock that begins at 0, tasks that run one at a time, and a way to `launch` a tool.
Without faults, a replica or a periodic sync is late by at most its `lag_seconds`.
An event may disturb requests for `aftermath_seconds` after its end.
Whatever is done to a node that is not in the state for it does nothing, so faults need no locks.
"""

import json
import os
import tempfile
from copy import copy
from itertools import count
from pathlib import Path

SECOND_SITE_ID = 21
"""The nodes of a second cluster have ids from here on."""


class Driver:
    def __init__(self, plan):
        self.plan, self.nodes = plan, []
        self.may_be_finalized = "old-release" not in plan
        self.folder = Path(tempfile.mkdtemp(prefix=f"makoredis-{plan.driver}-{plan.seed}-"))
        os.environ["XDG_STATE_HOME"] = str(self.folder / "state")  # tools remember no members from another run
        self._numbers = count(1)
        self.deadlines = None
        """Only the first cluster of a simulation has `Deadlines`."""
        self.sites = [self]
        self.leaving = set()
        """These are the ids of the nodes that an operator has begun to remove."""

    def open_site(self, plan):
        """Returns the driver of a second cluster, which shares this one's clock, tasks and folder."""
        self.sites.append(site := copy(self))
        site.plan, site.nodes, site.may_be_finalized, site.deadlines = plan, [], True, None
        site.found_beside()
        return site

    def is_over_budget(self):
        """Returns whether the run has cost so much that it should only finish its checks."""
        return False

    def has_elected_since(self, seconds):
        """Returns whether a leader may have changed. Among real processes, a busy machine can always cause that."""
        return self.plan.has("nodes", "workers", "grow", "full-disk", "add-shard")

    def has_had_outage(self, node, since):
        """Returns whether a fault may have touched some shard, or a node. None stands for any node."""
        return True

    def has_lagged(self, node, since):
        """Returns whether a node's replicas may have been several seconds old."""
        return True

    def was_starting_since(self, node, seconds):
        """Returns whether a node may have been catching up for the first time since its start."""
        return True

    def new_path(self, kind):
        return self.folder / f"{kind}-{next(self._numbers)}"

    def timestamp_of(self, seconds):
        return self.epoch_us + round(seconds * 1e6)

    def time_of(self, timestamp):
        return (timestamp - self.epoch_us) / 1e6


class Tool:
    """One run of a program. Its `status` is None until it has ended."""

    def __init__(self, driver, output):
        self.output, self.error_path = output or driver.new_path("output"), driver.new_path("errors")
        self.output.touch()
        self.error_path.touch()

    def errors(self):
        return self.error_path.read_text(errors="replace")[-3000:]

    def json(self):
        lines = self.output.read_text().splitlines()
        return json.loads(lines[-1]) if lines else {}
