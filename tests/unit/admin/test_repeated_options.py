"""A repeated option adds or is refused, and a file is read as an editor saves it."""

import pytest

from makobench.options import parser as makobench_parser
from makoredis.admin.archive import sealing
from makoredis.admin.ctl.options import parse
from makoredis.command_line import main


@pytest.mark.parametrize(
    ("tool", "line"),
    [
        (parse, "changes --consumer a --consumer b"),
        (parse, "--port 1 status -p 2"),
        (parse, "restore place --at latest --at 2026-01-01T00:00:00Z"),
        (main, "follow 127.0.0.1:1 --port 1 --port 2"),
        (main, "export file --user a --user b"),
        (main, "demo --nodes 1 --nodes 2"),
        (lambda words: makobench_parser().parse_args(words), "run app --seconds 1 --seconds 2"),
    ],
)
def test_two_values_are_refused(capsys, tool, line):
    with pytest.raises(SystemExit, match="2"):
        tool(line.split())
    assert "is given twice" in capsys.readouterr().err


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
