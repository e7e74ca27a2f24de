"""The next entry waits for clients who were just answered, and not for those who don't come back."""

from makoredis.cluster.log.commit_delay import PAUSE_ENTRIES_MAX, PAUSES_MAX, Gathering


def gathering() -> Gathering:
    made = Gathering()
    made.seconds = 0.001
    return made


def test_ends_when_as_many_have_come_as_were_answered() -> None:
    wait = gathering()
    wait.answered(3, 2)
    for waiting in (2, 3, 4):
        wait.look(waiting, 10.0)
        assert wait.is_on
    wait.look(5, 10.0)
    assert not wait.is_on


def test_ends_after_a_while() -> None:
    wait = gathering()
    wait.answered(4, 0)
    wait.look(3, 10.0)
    wait.look(3, 10.0009)
    assert wait.is_on
    wait.look(3, 10.0011)
    assert not wait.is_on
    wait.answered(4, 0)
    assert wait.is_on, "most of them did come"


def test_goes_on_while_requests_come_but_not_for_ever() -> None:
    wait = gathering()
    wait.answered(100, 0)
    steps = [10.0 + 0.0009 * step for step in range(20)]
    waited = [wait.is_on for waiting, now in enumerate(steps) if wait.look(waiting, now) is None]
    assert waited.index(False) == 6 and PAUSES_MAX * wait.seconds < 0.0009 * 6


def _entries_before_the_next_wait(wait: Gathering) -> int:
    for entries in range(1000):
        wait.answered(4, 0)
        if wait.is_on:
            return entries
    raise AssertionError("it never waits again")


def test_waits_ever_less_often_for_clients_that_do_not_come_back() -> None:
    wait = gathering()
    pauses = []
    for _ in range(9):
        pauses.append(_entries_before_the_next_wait(wait))
        wait.look(0, 10.0)
        wait.look(1, 11.0)
    assert pauses == [0, 1, 2, 4, 8, 16, 32, 64, 64]
    assert pauses[-1] == PAUSE_ENTRIES_MAX
    assert _entries_before_the_next_wait(wait) == PAUSE_ENTRIES_MAX
    wait.look(4, 12.0)
    assert _entries_before_the_next_wait(wait) == 0, "they have come back"


def test_one_client_is_not_waited_for() -> None:
    wait = gathering()
    wait.answered(1, 0)
    assert not wait.is_on


def test_is_off_unless_it_has_a_limit() -> None:
    wait = Gathering()
    wait.answered(50, 0)
    assert not wait.is_on
