"""The sweep has a case for every core command, and its exit status follows its rules."""

import re

import pytest

from makobench import cli, sweep
from makobench.sweep import MINE, OTHER, REDIS, Cell
from makobench.sweep_cases import KINDS
from makoredis.commands.registry import load

GROUPS = {"string", "bitmap", "generic", "hash", "list", "set", "sorted_set", "geo", "hyperloglog", "stream"}
LEFT_OUT = re.compile(r"HELP|PFDEBUG|PFSELFTEST|OBJECT.FREQ|MAKO")


def test_every_core_command_has_a_case():
    cases = " ".join(kind.cases for kind in KINDS.values())
    names = [name for name, each in load().items() if each.row.group in GROUPS and not LEFT_OUT.search(name)]
    assert len(names) > 180
    assert [name for name in names if not re.search(rf"\b{name.replace('|', ' ')}\b", cases)] == []


@pytest.mark.parametrize(
    ("cell", "status"),
    [
        (Cell("case", 10, {MINE: 3, OTHER: 1, REDIS: 0.1}, to_larger=3), 0),
        (Cell("case", 10, {MINE: 3.1, OTHER: 1}), 1),
        (Cell("case", 10, {MINE: 1}, to_larger=3.1), 1),
        (Cell("case", 10, {MINE: 20, OTHER: 1, REDIS: 0.1}, {MINE: 100, OTHER: 10, REDIS: 100}), 0),
    ],
)
def test_the_exit_status_and_the_order_of_rows(monkeypatch, capsys, cell, status):
    monkeypatch.setattr(sweep, "measure", lambda *_: [Cell("fine", 10, {MINE: 5, REDIS: 1}), cell])
    monkeypatch.setattr(cli.signal, "signal", lambda *_: None)
    assert cli.main(["compare", "--big", "--row", "collections"]) == status
    assert capsys.readouterr().out.splitlines()[2].startswith("| case")
