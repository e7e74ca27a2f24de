"""Writes the self-contained package of `make dist`: `python -m tools.package WHEEL FOLDER` (docs/adr/0347).

micromamba makes an environment with conda-forge's Python, pip installs the wheel there, and conda-pack archives it.
"""

import json
import os
import platform
import shutil
import subprocess
import sys
import sysconfig
import tempfile
from pathlib import Path

VERSION = sysconfig.get_python_version()
"""The wheel is compiled for the version of Python that builds it."""
PYTHON = f"python{VERSION}"
COMMANDS = ("makoredis", "makoctl", "makobench")
LINKED = ("leveldb", "snappy", "libabseil", "libhiredis", "xxhash")
"""Some wheels contain these libraries without their licences, so their packages are installed for those alone."""
UNUSED = (
    "pip",
    "libpython",
    "tk",
    "readline",
    "ncurses",
    "libsqlite",
    "icu",
    "ld_impl_linux-64",
    "ld_impl_linux-aarch64",
)
"""Python's package depends on these, and makoredis needs none of them."""
LAUNCHER = """\
#!/bin/sh
# Runs {command} with the interpreter beside it, wherever the package is unpacked and whatever link leads here.
root=$(readlink -f -- "$0")
root=${{root%/bin/*}}
unset PYTHONHOME PYTHONPATH
export PYTHONNOUSERSITE=1
# This OpenSSL would look for the public authorities only at the path for which it was packed.
export SSL_CERT_DIR="${{SSL_CERT_DIR-/etc/ssl/certs}}" SSL_CERT_FILE="${{SSL_CERT_FILE-$root/ssl/cacert.pem}}"
exec "$root/bin/{python}" -P "$root/libexec/{command}" "$@"
"""


def write_package(wheel: Path, folder: Path) -> None:
    """Writes the package of a wheel into a folder. Raises: SystemExit, CalledProcessError."""
    if not shutil.which("micromamba"):
        raise SystemExit("The self-contained package needs micromamba on the PATH (docs/install.md).")
    import conda_pack  # only `make dist` installs it

    os.umask(0o022)  # other users run what root has unpacked
    name = "-".join(wheel.name.split("-")[:2])
    package = folder / f"{name}-linux-{platform.machine()}.tar.gz"
    with tempfile.TemporaryDirectory(prefix="makoredis-package-") as scratch:
        root = Path(scratch, name)
        _micromamba("create", root, "--override-channels", "--channel=conda-forge", f"python={VERSION}", *LINKED)
        install = [root / "bin" / PYTHON, "-I", "-m", "pip", "install", "--quiet", "--only-binary=:all:"]
        subprocess.run([*install, "--root-user-action=ignore", f"{wheel.absolute()}[archive]"], check=True)
        _collect_licences(root)
        _micromamba("remove", root, "--force", *LINKED, *(each for each in UNUSED if each in _records(root)))
        _write_launchers(root)
        # The libraries look for their settings under this prefix. The scratch folder's name is open to any user later.
        conda_pack.pack(prefix=str(root), output=str(package), arcroot=name, dest_prefix=f"/opt/{name}", force=True)
    package.chmod(0o644)


def _micromamba(verb: str, root: Path, *words: str) -> None:
    subprocess.run(["micromamba", verb, "--yes", "--quiet", f"--prefix={root}", *words], check=True)


def _records(root: Path) -> dict[str, dict[str, str]]:
    """Returns the record of each installed conda package, by its name."""
    records = [json.loads(path.read_bytes()) for path in sorted(root.glob("conda-meta/*.json"))]
    return {record["name"]: record for record in records}


def _collect_licences(root: Path) -> None:
    """Copies the licences into one folder, with an index. conda leaves those of its packages in its cache."""
    target, index = root / "licenses", []
    target.mkdir()
    for name, record in _records(root).items():
        if name not in UNUSED:
            index.append(f"{name}: {record['license']}\n")
            if (texts := Path(record["extracted_package_dir"], "info/licenses")).is_dir():
                shutil.copytree(texts, target / name)
    for info in sorted(root.glob(f"lib/{PYTHON}/site-packages/*.dist-info")):
        if (name := info.name.partition("-")[0]) not in UNUSED:
            index.append(f"{name}: see pypi/{name}\n")
            others = shutil.ignore_patterns("RECORD", "WHEEL", "INSTALLER", "REQUESTED", "direct_url.json")
            shutil.copytree(info, target / "pypi" / name, ignore=others)
    (target / "INDEX").write_text("".join(index))


def _write_launchers(root: Path) -> None:
    (root / "libexec").mkdir(exist_ok=True)
    for command in COMMANDS:
        launcher = root / "bin" / command
        launcher.rename(root / "libexec" / command)
        launcher.write_text(LAUNCHER.format(command=command, python=PYTHON))
        launcher.chmod(0o755)


if __name__ == "__main__":
    write_package(Path(sys.argv[1]), Path(sys.argv[2]))
