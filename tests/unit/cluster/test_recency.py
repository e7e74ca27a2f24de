"""As of when a follower has everything."""

from makoredis.cluster.transactions.recency import Recency


def test_who_has_everything_is_as_recent_as_the_last_word() -> None:
    recency = Recency()
    assert recency.at(0) == 0.0
    recency.hear(7, 100.0, reached=7)
    assert recency.at(7) == 100.0
    recency.hear(7, 100.5, reached=7)
    assert recency.at(7) == 100.5


def test_to_hear_the_leader_is_not_enough() -> None:
    recency = Recency()
    recency.hear(10, 100.0, reached=10)
    for second in range(1, 10):
        recency.hear(20 + second, 100.0 + second, reached=15)
        assert recency.at(15) == 100.0
    assert recency.at(21) == 101.0, "it has what there was when it fell behind"
    recency.hear(40, 110.0, reached=25)
    assert recency.at(25) == 101.0
    assert recency.at(40) == 110.0


def test_a_new_leader_lacks_what_was_never_chosen() -> None:
    recency = Recency()
    recency.hear(100, 100.0, reached=90)
    recency.hear(95, 101.0, reached=94)
    assert recency.at(94) == 0.0
    assert recency.at(95) == 101.0


def test_an_old_word_takes_nothing_back() -> None:
    recency = Recency()
    recency.hear(5, 100.0, reached=5)
    recency.hear(5, 30.0, reached=5)
    assert recency.at(5) == 100.0
