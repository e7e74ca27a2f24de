"""`makoredis example NAME`: prints one of the example configurations.

The files in `admin/conf/` are links to those in the project's `conf/`; a built package has copies.
"""

import argparse
import sys
from importlib.resources import files


def main(arguments: list[str]) -> int:
    """Returns the exit status."""
    folder = files("makoredis.admin").joinpath("conf")
    examples = {file.name.removesuffix(".yml"): file for file in folder.iterdir() if file.name.endswith(".yml")}
    parser = argparse.ArgumentParser(
        prog="makoredis example",
        description="Print an example configuration file: makoredis example 3replica > makoredis.yml",
    )
    parser.add_argument("name", choices=sorted(examples), help="the example to print")
    sys.stdout.buffer.write(examples[parser.parse_args(arguments).name].read_bytes())
    return 0
