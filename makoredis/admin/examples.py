"""`makoredis example NAME`: prints an example configuration, a systemd unit, a manifest or the alert rules.

The files in `admin/conf/` are links to those in the project's `conf/`; a built package has copies.
"""

import argparse
import sys
from importlib.resources import files


def main(arguments: list[str]) -> int:
    """Returns the exit status."""
    folder = files("makoredis.admin").joinpath("conf")
    configurations = {file.name.removesuffix(".yml"): file for file in folder.iterdir() if file.name.endswith(".yml")}
    deployment = {file.name: file for file in folder.joinpath("deploy").iterdir()}
    parser = argparse.ArgumentParser(
        prog="makoredis example",
        description="Print an example configuration or a deployment file: makoredis example 3replica > makoredis.yml",
    )
    parser.add_argument("name", choices=[*sorted(configurations), *sorted(deployment)], help="the file to print")
    sys.stdout.buffer.write((configurations | deployment)[parser.parse_args(arguments).name].read_bytes())
    return 0
