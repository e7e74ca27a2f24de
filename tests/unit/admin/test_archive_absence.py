"""A clock that is set forward while no archiver runs costs no backup."""

import pytest

from makoredis.base.record import changed
from makoredis.copying.archive.clock import Reading, with_reading
from makoredis.copying.archive.format import Chain, FullBackup, Manifest
from makoredis.copying.archive.pruning import pruned

DAY, START = 86_400 * 10**6, 1_700_000_000 * 10**6


def archived_until(manifest, day):
    """Returns the manifest with a further full backup, and the log up to it."""
    ts, number = START + day * DAY, len(manifest.backups) + 1
    backups = [*manifest.backups, FullBackup(1, number, 1, 0, ts, 1, 1, 0)]
    return changed(manifest, chains=[Chain(1, 1, ts)], backups=backups)


def kept_days(manifest):
    return [(each.ts - START) // DAY for each in pruned(manifest, 7 * DAY).backups]


@pytest.mark.parametrize("starts", [1, 3])
def test_only_the_time_with_a_running_archiver_counts(starts):
    manifest = Manifest("", "", [(0, 1)])
    for day in range(5):
        manifest = archived_until(manifest, day)
    for _ in range(starts):
        manifest = with_reading(manifest, None, Reading(START + 400 * DAY, START + 400 * DAY, 0, 0))
    manifest = archived_until(archived_until(manifest, 400), 401)
    assert len(manifest.absences) == 1 and kept_days(manifest) == [0, 1, 2, 3, 4, 400, 401]
    assert kept_days(archived_until(manifest, 405)) == [2, 3, 4, 400, 401, 405]
    later = pruned(archived_until(manifest, 409), 7 * DAY)
    assert kept_days(later) == [401, 409] and not later.absences
