"""How tests and benchmarks start a server: as users do, with the compiled modules, as long as those are current.

`make` installs the package into `.venv`, its hot modules compiled. Once a source is edited, the servers that tests
start run the sources, so that nobody tests yesterday's code; `make setup` brings the installed package up to date.
"""

import sys
import sysconfig
from functools import cache
from pathlib import Path

ROOT = Path(__file__).resolve().parents[1]
PACKAGES = ("makoredis", "resp")


def server_command() -> list[str]:
    """The words that start makoredis, from the project's root; options follow."""
    way = ["-P"] if is_current() else []  # -P: what is installed, not what lies in the working directory
    return [sys.executable, "-u", *way, "-m", "makoredis"]


@cache
def is_current() -> bool:
    """Whether the installed package has these sources."""
    installed = Path(sysconfig.get_path("platlib"))
    sources = [path for package in PACKAGES for path in (ROOT / package).rglob("*") if path.is_file()]
    return all(
        (installed / path.relative_to(ROOT)).is_file()
        and (installed / path.relative_to(ROOT)).read_bytes() == path.read_bytes()
        for path in sources
        if "__pycache__" not in path.parts
    )
