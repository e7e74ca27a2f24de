"""What salvage makes of a log that lacks an entry."""

from contextlib import closing

import pytest

from makoredis.consensus.types import Configuration, Entry, EntryKind, HardState, SnapshotMetadata
from makoredis.storage.layout import log_key
from makoredis.storage.log import ShardLog, hard_state_op, load_hard_states, load_log
from makoredis.storage.salvage import mend_log
from makoredis.storage.state import StateTable
from tests.unit.storage.conftest import open_test_store


@pytest.mark.parametrize(("missing", "last"), [(2, 9), (5, 9), (6, 5), (8, 7)])
def test_only_a_gap_behind_the_checkpoint_loses_entries(data_path, missing, last):
    with closing(open_test_store(data_path)) as store:
        engine = store.engine
        ops = ShardLog(1, 0, 0).append_ops([Entry(1, index, EntryKind.EMPTY, b"") for index in range(1, 10)])
        ops += StateTable(engine, 1).replacement_writer().finish(SnapshotMetadata(5, 1, Configuration((1,))), b"")
        store.write_ops([*ops, hard_state_op(1, HardState(1, 1, 9)), (log_key(1, missing), None)], sync=False)

        assert mend_log(engine, engine, 1) == (last < 9)
        assert [each.index for each in load_log(engine, 1, 5).entries] == [*range(6, last + 1)]
        assert load_hard_states(engine)[1].commit == last
