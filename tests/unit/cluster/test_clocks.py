"""Which peers' clocks are refused."""

from makoredis.base.ids import NodeId
from makoredis.cluster.net.clocks import PeerClocks

NODE = NodeId(2)
WALL_US = 1_000_000_000_000


def test_only_a_clock_that_is_too_far_ahead_is_refused() -> None:
    clocks = PeerClocks(250, lambda: WALL_US)
    assert clocks.refusal(NODE, WALL_US + 250_000) is None
    assert clocks.refusal(NODE, WALL_US - 10_000_000) is None, "that one refuses us"
    assert not clocks.ahead
    refusal = clocks.refusal(NODE, WALL_US + 251_000)
    assert refusal is not None and "node 2 is 251 ms ahead" in refusal and "max_clock_offset_ms" in refusal
    assert clocks.ahead == {NODE} and clocks.offsets_us == {NODE: 251_000}
    assert clocks.refusal(NODE, WALL_US) is None
    assert not clocks.ahead
