"""Default clients resend their transfers when their own node is killed."""

import pytest

from tests.cluster.bank import SETTINGS, Bank
from tests.cluster.processes import Cluster

FAULTS_MAX = 20
"""Most kills come between some transfer's commit and its reply."""


def test_with_once_every_transfer_is_made_once(tmp_path) -> None:
    with Cluster(tmp_path, 3, **SETTINGS).start() as cluster:
        with Bank(cluster, 1, uses_once=True) as bank:
            assert any(bank.disturb() and (bank.repeats or bank.errors) for _ in range(FAULTS_MAX))
        bank.check()


@pytest.mark.long
def test_without_once_the_checker_finds_duplicates(tmp_path) -> None:
    with Cluster(tmp_path, 3, **SETTINGS).start() as cluster:
        with Bank(cluster, 1, uses_once=False) as bank:
            assert any(bank.disturb() and bank.miscounted() for _ in range(FAULTS_MAX))
        assert min(bank.miscounted().values()) > 1
        with pytest.raises(AssertionError, match="not made exactly once"):
            bank.check()
