"""MONITOR and the slow log show no password."""

import pytest

from makoredis.commands.table import TABLE
from makoredis.server.stats.redaction import redacted


@pytest.mark.parametrize(
    "request_line",
    [
        b"HELLO 3 SETNAME auth AUTH user secret",
        b"MIGRATE host 1 auth 0 10 AUTH secret",
        b"MIGRATE host 1 auth2 0 10 AUTH2 user secret",
        b"MIGRATE host 1 key 0 10 AUTH secret AUTH secret",
    ],
)
def test_a_password_is_hidden_behind_an_earlier_word_like_its_option(request_line: bytes) -> None:
    argv = request_line.split()
    shown = redacted(TABLE[argv[0].decode()], argv)
    assert b"secret" not in shown and len(shown) == len(argv) and shown[:3] == argv[:3]


@pytest.mark.parametrize(("name", "line"), [("AUTH", b"other secret"), ("CONFIG|SET", b"other SET requirepass secret")])
def test_a_renamed_command_hides_its_password(name, line):
    assert b"secret" not in redacted(TABLE[name], line.split())
