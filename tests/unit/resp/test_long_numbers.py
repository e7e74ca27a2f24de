"""A long text that is no number is refused in linear time."""

import time

import pytest

from resp.numbers import parse_double


@pytest.mark.parametrize("start", [b"", b"-", b"0x", b"1.", b"1e"])
def test_digits_are_not_searched_again(start: bytes) -> None:
    began = time.thread_time()
    assert parse_double(start + b"1" * 30_000 + b"x") is None
    assert time.thread_time() - began < 1
