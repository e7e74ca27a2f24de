"""A repeated option adds or overrides, and a file is read as an editor saves it."""

import pytest

from makobench.options import parser as makobench_parser
from makoredis.admin.ctl.options import parse
from makoredis.admin.tools import follow, rdb_tool
from makoredis.copying.archive import sealing


def makobench(words):
    return makobench_parser().parse_args(words)


@pytest.mark.parametrize(
    ("tool", "line", "name", "value"),
    [
        (parse, "-p 6380 -p 6381 status", "port", 6381),
        (parse, "--port 1 status -p 2", "port", 2),
        (parse, "--timeout 10 backup file --timeout 60", "timeout", 60),
        (parse, "changes --consumer a --consumer b", "consumer", "b"),
        (parse, "restore place --at 2026-01-01T00:00:00Z --at latest", "at", "latest"),
        (parse, "restore place --db 1 --db 2", "db", [1, 2]),
        (follow._parser().parse_args, "127.0.0.1:1 --port 1 --port 2", "port", 2),
        (rdb_tool._parser().parse_args, "export file --user a --user b", "user", "b"),
        (makobench, "run app --seconds 1 --seconds 2", "seconds", 2),
        (makobench, "run app --url redis://a --url redis://b", "url", ["redis://a", "redis://b"]),
    ],
)
def test_the_last_value_wins_and_selections_add(tool, line, name, value):
    assert getattr(tool(line.split()), name) == value


def test_patterns_add_and_the_same_value_may_be_repeated():
    options = parse(["-p", "1", "changes", "--match", "a*", "--match", "b*", "--port", "1"])
    assert (options.match, options.port) == ([b"a*", b"b*"], 1)


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16"])
def test_a_key_file_from_an_editor(tmp_path, monkeypatch, encoding):
    pytest.importorskip("cryptography")
    (path := tmp_path / "key").write_text("0a" * 32 + "\n", encoding=encoding, newline="\r\n")
    key = sealing.read_key(path)
    assert sealing.unseal(sealing.seal(b"content", "label", b"0a" * 32), "label", key, "place") == b"content"
    with monkeypatch.context() as earlier_release:
        earlier_release.setattr(sealing, "_as_typed", bytes)
        sealed = sealing.seal(b"content", "label", key)
    assert sealing.unseal(sealed, "label", key, "place") == b"content"
