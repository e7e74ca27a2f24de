"""Prints requirements from pyproject.toml, one a line: `python -m tools.requirements build`, or names of extras.

pip installs an extra only together with the project, which would replace the compiled package.
"""

import sys
import tomllib
from pathlib import Path


def requirements(group: str) -> list[str]:
    """Those of an extra, of `build`, or of `serving`."""
    file = tomllib.loads(Path(__file__).parents[1].joinpath("pyproject.toml").read_text(encoding="utf-8"))
    groups: dict[str, list[str]] = file["project"]["optional-dependencies"]
    return {**groups, "build": file["build-system"]["requires"], "serving": file["project"]["dependencies"]}[group]


if __name__ == "__main__":
    print(*(line for group in sys.argv[1:] for line in requirements(group)), sep="\n")
