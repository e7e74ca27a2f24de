"""The work of translating ARGREP's regular expressions."""

import time

import pytest

from makoredis.base.errors import ClientError
from makoredis.commands.arrays.grep import REGEX_BYTES_MAX
from makoredis.commands.arrays.regex import searcher


def test_unclosed_brackets_are_refused_without_backtracking():
    """It takes about a millisecond. With cubic backtracking it took many seconds."""
    start = time.thread_time()
    with pytest.raises(ClientError, match="Missing ']'"):
        searcher(b"[:" * (REGEX_BYTES_MAX // 2), ignores_case=False)
    assert time.thread_time() - start < 1


@pytest.mark.parametrize("pattern", [b"[[:]", b"[[:a]", b"[a[:alpha]", b"[[:a:b:]]", b"[[:alphaxx]"])
def test_an_unfinished_class_is_refused_as_in_redis(pattern):
    with pytest.raises(ClientError, match="Unknown character class name"):
        searcher(pattern, ignores_case=False)
