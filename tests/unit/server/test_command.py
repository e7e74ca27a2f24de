"""COMMAND and COMMAND DOCS, which redis-cli and clients of clusters send when they connect, hold up nobody for long."""

from types import SimpleNamespace
from typing import Any, cast

import pytest

from makoredis.server.commands.introspection import command, command_docs
from makoredis.server.lookup.routes import Route, Routes


class Counted(dict[str, Route]):
    """Knows how often somebody went over all of it."""

    times = 0

    def __iter__(self) -> Any:
        self.times += 1
        return super().__iter__()


@pytest.mark.parametrize("handler", [command, command_docs])
def test_all_commands_are_not_gone_over_for_each(handler: Any) -> None:
    routes = Routes()
    by_name = Counted(routes.by_name)
    server = SimpleNamespace(routes=SimpleNamespace(by_name=by_name, containers=routes.containers))
    assert handler(cast(Any, server), None)
    assert 0 < by_name.times <= len(routes.containers) + 1
