"""A constant error that is caught before the command runs keeps no frames."""

from unittest.mock import Mock

from makoredis.commands.arguments import NOT_AN_INTEGER
from makoredis.commands.streams_read import readers_in
from makoredis.server.request.cutter import _database_of


def test_bad_arguments_leave_no_traceback() -> None:
    assert readers_in("XREADGROUP", b"XREADGROUP GROUP g c COUNT x STREAMS s >".split()) == []
    assert NOT_AN_INTEGER.__traceback__ is None
    assert _database_of(Mock(databases=lambda: 16), [b"SELECT", b"x"]) == -1
    assert NOT_AN_INTEGER.__traceback__ is None
