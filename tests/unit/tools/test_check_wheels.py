"""The markers of pyproject.toml. `python -m tools.check_wheels` checks that what they select has wheels."""

import pytest

from tools.check_wheels import PLATFORMS, needed


@pytest.mark.parametrize(("python", "machine"), [*PLATFORMS, ("3.15", "aarch64"), ("3.14", "riscv64"), ("3.14", "x86")])
def test_each_platform_gets_one_binding_and_a_stemmer(python: str, machine: str) -> None:
    names = [each.name for each in needed(python, machine)]
    assert len([name for name in names if name.startswith("plyvel")]) == 1
    assert "snowballstemmer" in names
