"""Checks that installing needs no compiler on any supported platform: `python -m tools.check_wheels`.

It downloads the wheels of all dependencies and build requirements, so it needs a package index.
"""

import subprocess
import sys
import tempfile

from packaging.requirements import Requirement

from tools.requirements import requirements

PLATFORMS = [("3.14", "x86_64"), ("3.14", "aarch64")]
GLIBC_MINORS = range(17, 29)
"""Up to 2.28: Debian 10 and RHEL 8."""


def needed(python: str, machine: str) -> list[Requirement]:
    """`pip download` would evaluate the markers for this interpreter, whichever platform it is given."""
    environment = {"python_version": python, "platform_machine": machine}
    listed = map(Requirement, requirements("serving") + requirements("build"))
    return [each for each in listed if each.marker is None or each.marker.evaluate(environment)]


def main() -> int:
    failures = 0
    with tempfile.TemporaryDirectory() as folder:
        for python, machine in PLATFORMS:
            words = [sys.executable, "-m", "pip", "download", "--quiet", "--only-binary=:all:", f"--dest={folder}"]
            words += [f"--python-version={python}", f"--platform=manylinux2014_{machine}"]
            words += [f"--platform=manylinux_2_{minor}_{machine}" for minor in GLIBC_MINORS]
            words += [f"{each.name}{each.specifier}" for each in needed(python, machine)]
            done = subprocess.run(words, capture_output=True, text=True)
            print(f"CPython {python} on {machine}: {done.stderr if done.returncode else 'ok'}", flush=True)
            failures += done.returncode != 0
    return 1 if failures else 0


if __name__ == "__main__":
    sys.exit(main())
