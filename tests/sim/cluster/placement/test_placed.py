"""Random faults while nodes join, leave and die, and the planner moves replicas."""

import pytest

from makoredis.cluster.membership import driver
from makoredis.consensus.progress import Progress
from tests.sim.cluster import placed
from tests.sim.cluster.faults import PATIENCE_MS
from tests.sim.cluster.world import MS


@pytest.mark.parametrize("seed", [3])
def test_replicas_move_under_faults(seed: int) -> None:
    class Moving(placed.Crowd):
        def _disturb(self, end_us: int) -> None:
            """A seed may draw no move. So moves are ordered, and the faults go on, until a replica has moved."""
            self.clock.after(1000 * MS, self._keep_ordering)
            super()._disturb(end_us)
            while not self.quorums.counts["moves"]:
                assert self.clock.now < end_us + PATIENCE_MS * MS, f"no replica has moved: {self.story()}"
                self.written_off()
                self._restart()
                self._resume()
                self.heal()
                super()._disturb(self.clock.now + 1000 * MS)

        def _keep_ordering(self) -> None:
            if not self.quorums.counts["moves"]:
                self._move_replica()
                self.clock.after(500 * MS, self._keep_ordering)

    world = Moving(seed)
    world.run(4000)
    assert world.quorums.counts["moves"], world.story()


@pytest.mark.long
@pytest.mark.parametrize("seed", range(50))
def test_replicas_move_under_many_faults(seed: int) -> None:
    placed.Crowd(seed).run()


class MovesToCrashedNodes(placed.Crowd):
    """Little data is copied faster than the next step is taken, unless the target is down."""

    def _draw_faults(self) -> list:
        return [self._move_replica, self._move_replica, self._crash_one]


def test_removing_a_replica_before_its_replacement_has_caught_up_is_noticed(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(Progress, "is_caught_up", lambda *arguments: True)
    monkeypatch.setattr(driver, "_caught_up", lambda status: [*status.peers])
    with pytest.raises(AssertionError, match="before it has caught up"):
        for seed in range(1, 40):
            MovesToCrashedNodes(seed, 2, size=4).run(3000)
