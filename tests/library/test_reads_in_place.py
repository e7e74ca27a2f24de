"""A `get` in the program's thread leaves values that are not in memory to the node."""

import time

import pytest

import makoredis
from makoredis.data.markers import Marked


def test_a_damaged_value_raises_the_librarys_error():
    with makoredis.open() as db:
        db.put(b"other", b"1")
        with db._transport._awake:
            space = next(each for each in db._transport._server.node.spaces() if each.key_count())
            space.by_id[0].put_cold(b"key", Marked("a test"))
        for _ in range(20):
            time.sleep(0.01)  # only a sleeping node is read in place
            with pytest.raises(makoredis.DatabaseError, match="damaged"):
                db.get(b"key")
