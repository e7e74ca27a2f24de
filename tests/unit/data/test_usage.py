"""The figure that counts against `maxmemory`, from readings of the allocator."""

from makoredis.data.usage import AVERAGED_CHANGES_MIN, Reading, Usage

NOISE = 1000


def reading(size, version, key_count, copies=0):
    return Reading(size - copies, size, NOISE, version, key_count)


def after_adding_a_key():
    usage = Usage(reading(9_000, 1, 1))
    usage.follow(reading(10_000, 2, 2))
    assert usage.bytes == 10_000
    return usage


def test_noise_does_not_move_it_while_the_data_is_unchanged():
    usage = after_adding_a_key()
    for size in (10_000 - NOISE, 10_000 + NOISE, 9_999):
        usage.follow(reading(size, 2, 2))
        assert usage.bytes == 10_000


def test_more_than_noise_moves_it_all_the_way():
    usage = after_adding_a_key()
    for size in (50_000, 9_500):  # a client's buffer comes and goes
        usage.follow(reading(size, 2, 2))
        assert usage.bytes == size


def test_a_new_key_does_not_lower_it():
    usage = after_adding_a_key()
    usage.follow(reading(9_500, 3, 3))
    assert usage.bytes == 10_000


def test_after_another_change_it_falls_whenever_the_memory_is_freed():
    usage = after_adding_a_key()
    usage.follow(reading(10_000, 3, 2))
    usage.follow(reading(9_990, 3, 2))
    assert usage.bytes == 9_990


def test_copies_of_the_disk_thread_do_not_count():
    usage = after_adding_a_key()
    usage.follow(reading(80_000, 3, 3, copies=75_000))
    assert usage.bytes == 10_000
    usage.follow(reading(80_000, 4, 4, copies=60_000))
    assert usage.bytes == 20_000


def test_an_eviction_counts_at_once_and_the_next_reading_corrects_it():
    for size in (9_400, 9_600):
        usage = after_adding_a_key()
        usage.note_eviction(500, 1)
        assert usage.estimate(3) == 9_500 and usage.may_have_crossed(9_550, 3)
        usage.follow(reading(size, 3, 1))
        assert usage.bytes == size


def test_the_estimate_learns_what_a_change_adds():
    usage = Usage(reading(0, 0, 0))
    count = 10 * AVERAGED_CHANGES_MIN
    for version in range(1, count + 1):
        usage.follow(reading(5_000 * version, version, version))
    assert 49_000 < usage.estimate(count + 10) - usage.bytes <= 50_000


def test_a_reading_is_due_near_the_limit_also_after_changes_that_added_nothing():
    usage = Usage(reading(10_000, 0, 1))
    for version in range(1, 1001):
        usage.follow(reading(10_000, version, 1))
    assert not usage.may_have_crossed(10_500, 1000)
    assert usage.may_have_crossed(10_500, 1001)
    assert not usage.may_have_crossed(1_000_000, 1001)


def test_a_rise_that_no_write_explains_counts_once_it_has_lasted() -> None:
    def at(seconds: float, size: int, explained: int) -> Reading:
        return Reading(size, size, NOISE, int(10 * seconds), 1, explained, seconds, is_doubtful=True)

    usage = Usage(at(0, 10_000, 0))
    usage.follow(at(5.0, 900_000, 500))
    assert usage.bytes == 10_500
    usage.follow(at(5.2, 10_400, 500))
    usage.follow(at(5.4, 900_000, 500))
    usage.follow(at(5.6, 900_000, 500))
    assert usage.bytes == 10_400, "it has not lasted yet"
    usage.follow(at(5.7, 900_000, 500))
    assert usage.bytes == 900_000
