"""A long aggregation fits on the stack, also on that of a library's thread."""

import pytest

import makoredis


@pytest.mark.parametrize(
    "step", ["FILTER 1", "APPLY 1 AS x{}", "LOAD 1 @n", "GROUPBY 1 @n", "FILTER 1 SORTBY 1 @n GROUPBY 1 @n"]
)
def test_three_thousand_steps(step):
    count = 3000 // max(1, 3 * ("SORTBY" in step))
    with makoredis.open() as db:
        client = db.redis(protocol=2)
        client.execute_command("FT.CREATE", "index", "SCHEMA", "n", "NUMERIC", "SORTABLE")
        client.hset("key", "n", 7)
        words = " ".join(step.format(number) for number in range(count)).split()
        connection = client.connection_pool.get_connection()
        connection.send_command("FT.AGGREGATE", "index", "*", "LOAD", 1, "@n", *words)
        assert connection.read_response()[1][:2] == [b"n", b"7"]
