"""The command table: which arguments are keys."""

import pytest

from makoredis.commands.table import TABLE


@pytest.mark.parametrize(
    ("request_line", "keys"),
    [
        (b"SORT k", [b"k"]),
        (b"SORT k STORE d", [b"k", b"d"]),
        (b"SORT k BY w GET # store d DESC", [b"k", b"d"]),
        (b"SORT k STORE d STORE e", [b"k", b"e"]),
        (b"SORT k GET store BY store LIMIT store store", [b"k"]),
        (b"SORT k STORE d GET STORE LIMIT 0 1", [b"k", b"d"]),
        (b"SORT k STORE", [b"k"]),
        (b"SORT_RO k BY w GET #", [b"k"]),
        (b"GEORADIUS k 1 1 1 km STORE storedist STOREDIST d COUNT 1", [b"k", b"storedist", b"d"]),
        (b"GEORADIUSBYMEMBER k m 1 km STORE d STORE e", [b"k", b"e"]),
        (b"XREAD COUNT 1 STREAMS a streams 0 0", [b"a", b"streams"]),
        (b"XREADGROUP COUNT 1 GROUP streams streams STREAMS a b > >", [b"a", b"b"]),
        (b"XREADGROUP GROUP g c CLAIM 1 NOACK", []),
        (b"MIGRATE host 1 k 0 10 AUTH keys REPLACE", [b"k"]),
        (b"MIGRATE host 1 - 0 10 AUTH2 keys keys KEYS a keys b", [b"a", b"keys", b"b"]),
        (b"MIGRATE host 1 - 0 10 COPY", [b""]),
        (b"MSET a 1 b 2", [b"a", b"b"]),
        (b"MSETEX 2 a 1 b 2 EX 10", [b"a", b"b"]),
        (b"MSETEX 3 a 1 b 2", []),
        (b"BITOP AND d a b", [b"d", b"a", b"b"]),
        (b"COPY a b REPLACE", [b"a", b"b"]),
        (b"RENAME a b", [b"a", b"b"]),
        (b"LCS a b IDX", [b"a", b"b"]),
        (b"OBJECT ENCODING k", [b"k"]),
    ],
)
def test_keys_of_a_request(request_line: bytes, keys: list[bytes]) -> None:
    argv = [b"" if word == b"-" else word for word in request_line.split()]
    name = argv[0].decode()
    row = TABLE[name] if name != "OBJECT" else TABLE["OBJECT|ENCODING"]
    assert row.keys(argv) == keys


def test_only_sort_reads_keys_that_it_does_not_name() -> None:
    assert {name for name, row in TABLE.items() if not row.names_all_keys} == {"SORT", "SORT_RO"}


@pytest.mark.parametrize(
    ("request_line", "reads"),
    [
        (b"SET k v EX 1", False),
        (b"SET k v get", True),
        (b"SET k v IFEQ v", True),
        (b"SET k v ifdne d", True),
        (b"DELEX k", False),
        (b"DELEX k IFNE v", True),
        (b"DELIFEQ k v", True),
    ],
)
def test_who_compares_a_value_reads_it(request_line: bytes, reads: bool) -> None:
    """So a user who may only write to a key cannot guess what it holds."""
    argv = request_line.split()
    [(at, spec)] = TABLE[argv[0].decode()].key_positions(argv)
    assert at == 1 and ("ACCESS" in spec.flags) is reads
