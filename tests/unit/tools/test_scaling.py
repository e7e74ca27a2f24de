"""The release check notices a load that gains less from more nodes."""

from tools.scaling import gains_in, shortfalls


def gains(tpcc, transfer):
    rows = [f"| {nodes} | tpcc | 50 | {rate} | 1 |" for nodes, rate in zip((1, 6, 12), tpcc)]
    rows += [f"| {nodes} | transfer | 50 | {rate} | 1 |" for nodes, rate in zip((1, 6), transfer)]
    return gains_in("\n".join(["| nodes | load | clients | k/s | p50 ms |", *rows]))


def test_a_slower_build_that_scales_as_well_passes():
    assert shortfalls(gains((2, 8, 14), (10, 19)), gains((4, 16, 28), (20, 40))) == []


def test_a_fall_fails_and_so_does_a_missed_target_or_row():
    old = gains((4, 6, 28), (20, 40))
    assert shortfalls(gains((4, 7, 28), (20, 30)), old) == [
        "tpcc on 6 nodes serves 1.8 times one shard, and needs 2.4",
        "transfer on 6 nodes serves 1.5 times one shard, and needs 1.6",
    ]
    assert len(shortfalls(gains((4, 16), (20, 40)), old)) == 1
