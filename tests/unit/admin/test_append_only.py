"""An append-only file loses at most its unfinished last command; any other damage is refused with its cause."""

from unittest.mock import Mock

import pytest

from makoredis.client.wire import Failed
from makoredis.copying.from_redis.append_only import replay_commands
from resp.encode import encode_command

LINES = ["SET a 1", "MULTI", "SET b 22", "INCR b", "EXEC", "SET c 333", "DEL a"]
COMMANDS = [line.encode().split() for line in LINES]
PARTS = [encode_command(each) for each in COMMANDS]
WHOLE = b"".join(PARTS)


def read(tmp_path, content):
    """The commands, and whether the file is whole."""
    path, found = tmp_path / "appendonly.aof", []
    path.write_bytes(content)
    return found, replay_commands(Mock(apply=found.extend), path, 0, {})


@pytest.mark.parametrize("padding", [b"", bytes(5000)], ids=["cut", "zeroed"])
def test_a_file_that_ends_anywhere(tmp_path, padding):
    ends = [len(b"".join(PARTS[:count])) for count in range(len(PARTS) + 1)]
    for size in range(len(WHOLE) + 1):
        count = sum(0 < end <= size for end in ends)
        is_whole = size in ends and not padding and count not in (2, 3, 4)
        assert read(tmp_path, WHOLE[:size] + padding) == (COMMANDS[:count], is_whole)


def test_annotations_and_values_that_look_like_commands(tmp_path):
    command = [b"SET", b"k", WHOLE + b"\n"]
    assert read(tmp_path, b"#TS:1700000000\r\n" + encode_command(command)) == ([command], True)


@pytest.mark.parametrize(
    ("content", "cause"),
    [
        (WHOLE.replace(b"\r\n", b"\n"), "at byte 0: a line ends with LF"),
        (WHOLE + WHOLE.replace(b"\r\n", b"\n"), f"at byte {len(WHOLE)}: a line ends with LF"),
        (WHOLE.replace(b"\n", b"\r\n"), "expected '\\*'"),
        (WHOLE.replace(b"\r\n", b"\r"), "no command there"),
        (WHOLE.decode().encode("utf-16"), "a line ends with LF"),
        (b"SET a 1\r\n", "expected '\\*'"),
        (WHOLE.replace(b"$1\r\n1", b"$999999999999\r\n1"), "reaches over later commands"),
        (WHOLE.replace(b"$3\r\n333", b"$2\r\n333"), "stated length"),
        (WHOLE.replace(b"*2\r\n$4", b"*9\r\n$4"), "expected '\\$'"),
        (WHOLE.replace(b"EXEC", b"EXEB"), "no EXEC"),
        (WHOLE.replace(PARTS[4], b"") + WHOLE, "inside another"),
        (PARTS[0] + bytes(5000) + PARTS[5], "no command there"),
    ],
    ids=lambda each: each if isinstance(each, str) else "",
)
def test_damage_is_refused(tmp_path, content, cause):
    with pytest.raises(Failed, match=cause):
        read(tmp_path, content)
