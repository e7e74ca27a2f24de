"""Every command, setting and verb of the product is drawn by the random test, or is excluded with a reason."""

import re
from contextlib import ExitStack
from fnmatch import fnmatchcase
from pathlib import Path
from pkgutil import resolve_name

import pytest

from makoredis import command_line
from makoredis.admin.ctl import options
from makoredis.server.lookup.routes import Routes
from tests.sim import run
from tests.sim.marks import all_marks
from tests.swarm import actions, commands, settings
from tests.swarm.forced import FORCED
from tests.swarm.known_faults import read_faults
from tests.swarm.limits import set_limit
from tests.swarm.model import Model, name_of
from tests.swarm.plan import CHANCES, asked_for, draw
from tests.swarm.replies import Error
from tools import chaos
from tools.gen_configuration import FILE_KEYS, MEANINGS, NODE_KEYS
from tools.server_command import ROOT


def check(names, drawn, not_drawn):
    patterns = " ".join(not_drawn.values()).split()
    rest = {*names} - {*drawn}
    assert not sorted(name for name in rest if not any(fnmatchcase(name, each) for each in patterns))
    assert not [each for each in patterns if not any(fnmatchcase(name, each) for name in rest)], "it excludes nothing"


def names_of(lines):
    return {name for line in lines for name in commands.names_in(line)}


def test_every_command_is_drawn_or_excluded():
    drawn = names_of(line for lines in commands.SECTIONS.values() for line in lines)
    check(Routes().by_name, [*drawn, *commands.SENT_BY_THE_RUN], commands.NOT_DRAWN)


def test_every_setting_is_drawn_or_excluded():
    check([*FILE_KEYS, *NODE_KEYS, *MEANINGS], settings.SETTINGS, settings.NOT_DRAWN)


def test_every_verb_is_drawn_or_excluded():
    verbs = re.findall(r"(?m)^    ([a-z-]+)  ", options._parser().format_help())
    verbs += re.findall(r"(?m)^  makoredis (\w+)", command_line._parser().format_help())
    assert {"switchover", "salvage"} < {*verbs}
    sources = "".join(Path(__file__).with_name(name).read_text() for name in ("actions.py", "copies.py"))
    check(verbs, re.findall(r'"([a-z-]+)"', sources), actions.NOT_DRAWN)


def test_every_row_is_possible():
    missing = {*CHANCES} - {"redis-replica", "migrate", "tls"}  # they need programs
    for seed in range(1000):
        if not (missing := missing - draw(seed, ("sim", "chaos")[seed % 2]).rows.keys()):
            break
    assert not missing


@pytest.mark.parametrize(
    ("driver", "rows"),
    [
        *(("sim", rows) for rows in (*run.PRESETS.values(), "consensus=paxos", "death,step-back,promote", "blackout")),
        *(("chaos", rows) for rows in (*chaos.PRESETS.values(), "consensus=paxos", "salvage", "workers,backup")),
    ],
)
def test_every_plan_has_the_rows_that_were_asked_for_and_no_excluded_ones(driver, rows):
    for seed in range(5):
        plan = draw(seed, driver, rows)
        assert {name: plan[name] for name in asked_for(seed, rows)} == asked_for(seed, rows)


@pytest.mark.sample(1)
@pytest.mark.parametrize("words", ["--with workers", "--with consensus --without nodes", "--only lists,partition"])
def test_impossible_rows_are_refused_with_the_reason(words, capsys):
    with pytest.raises(SystemExit):
        run.parse_arguments(words.split())
    assert "is impossible here. It needs" in capsys.readouterr().err


def test_the_forced_branches_fit_the_source():
    for row in FORCED.values():
        assert row.mark in all_marks() and resolve_name(f"makoredis.{row.target}")


def test_every_limit_exists():
    with ExitStack() as stack:
        for name, values in settings.LIMITS.items():
            set_limit(stack, name, values[0])


def test_a_plan_can_be_given_back_as_text():
    for seed in range(20):
        plan = draw(seed, "sim")
        assert draw(seed, "sim", str(plan), is_exact=True).rows == plan.rows


@pytest.mark.sample(8)
@pytest.mark.parametrize("section", commands.SECTIONS)
def test_every_command_of_the_grammar_can_succeed(section):
    lines = [line.removeprefix("+ ") for line in commands.SECTIONS[section]]
    missing = names_of(lines)
    for seed in range(40):
        maker, model = (
            commands.Commands(draw(seed, "sim", f"{section},several-databases", is_exact=True)),
            Model(1 << 40),
        )
        for words in (
            maker.expand(line, 1) for line in maker.rng.choices([*lines, *maker.creators], k=80 * bool(missing))
        ):
            if not isinstance(model.run(0, [words])[0], Error):
                missing.discard(name_of(words))
    assert not missing


def test_the_known_faults_fit_the_source():
    assert not [each.name for each in read_faults() if (ROOT / each.path).read_text().count(each.right) != 1]
