"""Both sides of the commit protocol have a handler for every message in every state."""

from typing import get_args

from makoredis.txn.coordinator import coordinator
from makoredis.txn.coordinator.attempt import Phase
from makoredis.txn.messages import CoordinatorMessage, ShardMessage
from makoredis.txn.shard.commit import two_phase
from makoredis.txn.shard.undecided import Stage


def test_the_coordinators_table_is_total():
    wanted = dict.fromkeys(Phase, set(get_args(CoordinatorMessage)))  # noqa: RUF024
    assert {phase: set(row) for phase, row in coordinator.TABLE.items()} == wanted


def test_the_participants_table_is_total():
    wanted = dict.fromkeys(Stage, set(get_args(ShardMessage)))  # noqa: RUF024
    assert {stage: set(row) for stage, row in two_phase.TABLE.items()} == wanted
