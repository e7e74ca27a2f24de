"""Builds and installs the compiled package for `make`: `python -m tools.build install | beside | wheel | dist`.

A finished wheel is kept under a hash of its sources. `make run` never waits for one: it serves from the sources, has
the wheel built beside the server, and installs it at the next start. Nothing is installed under a running server.
"""

import argparse
import fcntl
import hashlib
import os
import shutil
import signal
import subprocess
import sys
import sysconfig
import tempfile
import threading
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

ROOT = Path(__file__).resolve().parents[1]
WHEELS = ROOT / "build/wheels"
LOG = ROOT / "build/log.txt"
INPUTS = ("setup.py", "pyproject.toml", "makoredis", "makobench", "resp")
PIP = (sys.executable, "-m", "pip", "--disable-pip-version-check", "--quiet")
PROGRESS = "makoredis: "
"""Begins the lines of setup.py that are worth showing."""


def fingerprint() -> str:
    """A hash of all that a wheel depends on."""
    switches = [os.environ.get(name) for name in ("MAKOREDIS_PLAIN", "CC", "CFLAGS")]
    digest = hashlib.sha256(repr([sys.version, switches]).encode())
    for name in INPUTS:
        for path in sorted([ROOT / name, *(ROOT / name).rglob("*")]):
            if path.is_file() and "__pycache__" not in path.parts:
                digest.update(f"{path.relative_to(ROOT)}\0".encode() + path.read_bytes())
    return digest.hexdigest()[:16]


def finished_wheel() -> Path | None:
    return next((WHEELS / fingerprint()).glob("*.whl"), None)


def is_compiled(wheel: Path) -> bool:
    return not wheel.name.endswith("-any.whl")


@contextmanager
def build_lock() -> Iterator[None]:
    """One build at a time uses `build/`."""
    WHEELS.mkdir(parents=True, exist_ok=True)
    with (WHEELS.parent / "lock").open("w") as file:
        try:
            fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            print("Waiting for another build, such as the one beside 'make run'.", flush=True)
            fcntl.flock(file, fcntl.LOCK_EX)
        yield


def run_backend(hook: str, folder: Path) -> Path:
    """Calls setuptools as pip would, which hides the progress. Returns the new file. Raises: SystemExit."""
    code = f"import sys; from setuptools import build_meta; build_meta.{hook}(sys.argv[1])"
    streams = {"stdout": subprocess.PIPE, "stderr": subprocess.STDOUT}
    with (
        LOG.open("w", buffering=1) as log,
        subprocess.Popen([sys.executable, "-c", code, folder], cwd=ROOT, text=True, **streams) as backend,
    ):
        for line in backend.stdout or ():
            log.write(line)
            if line.startswith(PROGRESS):
                print("  " + line.removeprefix(PROGRESS), end="", flush=True)
    if backend.returncode:
        raise SystemExit("".join(LOG.read_text().splitlines(keepends=True)[-30:]) + f"The build failed; see {LOG}.")
    return next(folder.iterdir())


def build_wheel() -> Path:
    """Builds the wheel of the present sources, unless there is a compiled one."""
    with build_lock(), tempfile.TemporaryDirectory() as scratch:
        wheel, before = finished_wheel(), fingerprint()
        if wheel is not None and is_compiled(wheel):
            return wheel
        if not os.environ.get("MAKOREDIS_PLAIN"):
            print("Building makoredis. The first time takes a few minutes; MAKOREDIS_PLAIN=1 skips it.", flush=True)
        wheel = run_backend("build_wheel", Path(scratch))
        shutil.rmtree(WHEELS)
        (WHEELS / "partial").mkdir(parents=True)
        shutil.move(wheel, WHEELS / "partial")
        # After an edit during the build, the wheel matches neither state of the sources.
        return (WHEELS / "partial").rename(WHEELS / (before if fingerprint() == before else "outdated")) / wheel.name


def install(stamp: Path, wheel: Path | None, may_wait: bool) -> None:
    """Installs a wheel and touches `stamp`; or, if it may not wait for one, makes the commands run the sources."""
    if wheel is None:
        wheel = build_wheel() if may_wait or os.environ.get("MAKOREDIS_PLAIN") else finished_wheel()
    if wheel is None:
        if Path(sysconfig.get_path("platlib"), "makoredis").exists():
            subprocess.run([*PIP, "install", "--no-build-isolation", "--no-deps", "--editable", ROOT], check=True)
        return
    print("Installing makoredis.", flush=True)
    subprocess.run([*PIP, "install", "--no-deps", "--force-reinstall", wheel], check=True)
    if not is_compiled(wheel):
        print(f"Not compiled, so requests cost more. {LOG} says why; 'make clean setup' tries again.")
    if wheel.parent.name != "outdated":
        stamp.touch()


def serve_beside_build(command: list[str]) -> None:
    """Becomes the server. A detached process builds the wheel for as long as the server lives."""
    print("Serving from the sources, and compiling them at the lowest priority for the next start.", flush=True)
    server_ended, held_by_server = os.pipe()
    if (child := os.fork()) == 0:
        try:
            os.close(held_by_server)
            # Not a new session: the scheduler may share the cores equally among sessions, whatever their priority.
            os.setpgid(0, 0)
            if os.fork() == 0:
                supervise_build(server_ended)
        finally:
            os._exit(0)
    os.waitpid(child, 0)
    os.set_inheritable(held_by_server, True)
    for number in (signal.SIGPIPE, signal.SIGXFSZ):  # Python ignores these, and exec would pass that on
        signal.signal(number, signal.SIG_DFL)
    os.execv(command[0], command)


def supervise_build(server_ended: int) -> None:
    """Runs the build, and kills all its processes when that pipe closes, however the server has ended."""

    def lower_priority() -> None:
        os.nice(19)
        with suppress(OSError):
            os.sched_setscheduler(0, os.SCHED_IDLE, os.sched_param(0))

    def kill_with_server() -> None:
        os.read(server_ended, 1)
        with suppress(ProcessLookupError):
            os.killpg(builder.pid, signal.SIGKILL)

    with tempfile.TemporaryDirectory(prefix="makoredis-build-") as scratch:
        builder = subprocess.Popen(
            [sys.executable, "-m", "tools.build", "wheel"],
            cwd=ROOT,
            env=os.environ | {"TMPDIR": scratch},
            stdin=subprocess.DEVNULL,
            stdout=subprocess.DEVNULL,
            stderr=subprocess.DEVNULL,
            process_group=0,
            preexec_fn=lower_priority,
        )
        threading.Thread(target=kill_with_server, daemon=True).start()
        status = builder.wait()
    if status >= 0:
        wheel = finished_wheel()
        if wheel is not None and is_compiled(wheel):
            print("The compiled build is ready; the next 'make run' uses it.", flush=True)
        elif status or wheel is not None:
            print(f"The sources could not be compiled; {LOG} says why.", flush=True)


def make_dist() -> None:
    """auditwheel checks which libraries the wheel needs, and tags it with the oldest glibc that will do."""
    target, wheel = ROOT / "dist", build_wheel()
    shutil.rmtree(target, ignore_errors=True)
    target.mkdir()
    with build_lock():
        run_backend("build_sdist", target)
    path = os.pathsep.join([str(Path(sys.executable).parent), os.environ.get("PATH", "")])  # for patchelf
    repair = [sys.executable, "-m", "auditwheel", "repair", "--wheel-dir", target, wheel]
    subprocess.run(repair, env=os.environ | {"PATH": path}, check=True)
    subprocess.run([sys.executable, "-m", "tools.package", next(target.glob("*.whl")), target], cwd=ROOT, check=True)
    print(*(f"dist/{each.name}" for each in sorted(target.iterdir())), sep="\n")


def main(words: list[str]) -> None:
    if words[:1] == ["beside"]:  # the rest is the server's command line
        serve_beside_build(words[1:])
    parser = argparse.ArgumentParser(description=__doc__)
    verbs = parser.add_subparsers(dest="verb", required=True)
    installing = verbs.add_parser("install")
    installing.add_argument("wheel", nargs="?", type=Path, help="by default, that of the present sources")
    installing.add_argument("--stamp", type=Path, required=True)
    installing.add_argument("--no-wait", action="store_true")
    verbs.add_parser("wheel")
    verbs.add_parser("dist")
    arguments = parser.parse_args(words)
    if arguments.verb == "install":
        install(arguments.stamp, arguments.wheel, may_wait=not arguments.no_wait)
    elif arguments.verb == "wheel":
        build_wheel()
    else:
        make_dist()


if __name__ == "__main__":
    try:
        main(sys.argv[1:])
    except KeyboardInterrupt:
        sys.exit(128 + signal.SIGINT)
    except subprocess.CalledProcessError as error:  # the command has said why
        sys.exit(error.returncode)
