"""Runs the self-contained package in a bare Debian 12: `python -m tools.check_package FILE`.

It needs root, debootstrap and a Debian mirror. The tree has no Python and no compiler, and is kept in build/. The
package is unpacked into a folder of root's, and runs as `nobody`.
"""

import re
import shlex
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import redis

from tests.certificates import Authority
from tools.ports import free_ports
from tools.server_command import ROOT

TREE = ROOT / "build/bookworm"
START_SECONDS_MAX = 5.0
EVERY_MODULE = """
import importlib, pkgutil, boto3, makobench, makoredis, resp
boto3.client("s3", region_name="us-east-1", aws_access_key_id="a", aws_secret_access_key="b")
for package in makoredis, makobench, resp:
    for found in pkgutil.walk_packages(package.__path__, package.__name__ + "."):
        if not found.name.endswith(("__main__", "pytest_plugin", ".plots", "__mypyc")):
            importlib.import_module(found.name)
"""


def inside(*words: object) -> list[str]:
    """Returns the command that runs a program in the tree, as `nobody`, with an empty environment."""
    enter = f'mount -t proc proc {shlex.quote(str(TREE))}/proc && exec chroot --userspec=65534:65534 "$@"'
    return ["unshare", "--mount", "sh", "-c", enter, "-", str(TREE), "env", "-i", "PATH=/usr/bin", *map(str, words)]


@contextmanager
def serving(*words: object) -> Iterator[subprocess.Popen[str]]:
    began = time.monotonic()
    with subprocess.Popen(inside(*words), stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True) as server:
        try:
            assert server.stdout is not None
            line = next((line for line in server.stdout if print(line, end="") or "ready on" in line), "")
            assert line and "uncompiled" not in line, "the compiled server has not started"
            print(f"started in {(seconds := time.monotonic() - began):.1f} s")
            assert seconds < START_SECONDS_MAX
            yield server
        finally:
            server.terminate()


def check_features(client: redis.Redis) -> None:
    assert client.eval("return redis.call('INCR', KEYS[1])", 1, "count") == 1
    client.execute_command("FT.CREATE", "index", "SCHEMA", "title", "TEXT")
    client.hset("book", "title", "running servers")
    assert "book" in str(client.execute_command("FT.SEARCH", "index", "run", "NOCONTENT"))


def check(folder: Path) -> None:
    """Checks the package that is unpacked in a folder of the tree."""
    programs = next(folder.glob("makoredis-*")).relative_to(TREE) / "bin"
    data, (port, tls_port) = folder / "data", free_ports(2)
    data.mkdir()
    data.chmod(0o777)
    authority = Authority(folder / "tls")
    files = [*authority.issue("server", "127.0.0.1"), authority.certificate]
    subprocess.run(["chmod", "-R", "a+rX", folder / "tls"], check=True)
    certificate, key, trusted = (f"/{Path(path).relative_to(TREE)}" for path in files)
    start = (f"/{programs}/makoredis", "--port", port, "--dir")
    tls = ("--tls-port", tls_port, "--tls-cert-file", certificate, "--tls-key-file", key, "--tls-auth-clients", "no")
    with serving(*start, f"/{data.relative_to(TREE)}/one", *tls), redis.Redis(port=port) as client:
        check_features(client)
        secure = ("--port", tls_port, "--tls", "--cacert", trusted)
        subprocess.run(inside(f"/{programs}/makoctl", *secure, "health"), check=True)
    with serving(*start, f"/{data.relative_to(TREE)}/two", "--workers", 2) as server, redis.Redis(port=port) as client:
        check_features(client)
        processes = subprocess.check_output(["ps", "-ww", "-o", "args", "--ppid", _children(server.pid)], text=True)
        assert re.search(rf"/{programs}/python\S* .*watcher\.py", processes), "no process sends keepalives"
    subprocess.run(inside(f"/{programs}/makobench", "--help"), check=True, stdout=subprocess.DEVNULL)
    subprocess.run(inside(f"/{programs}/python", "-I", "-c", EVERY_MODULE), check=True)
    assert (TREE / programs.parent / "licenses/python").is_dir()


def _children(pid: int) -> str:
    return ",".join(Path(f"/proc/{pid}/task/{pid}/children").read_text().split())


def main(package: str) -> None:
    if not (TREE / "complete").exists():
        subprocess.run(["rm", "-rf", "--one-file-system", TREE], check=True)
        TREE.mkdir(parents=True)
        subprocess.run(["debootstrap", "--variant=minbase", "bookworm", TREE], check=True)
        (TREE / "complete").touch()
    assert not [*TREE.glob("usr/bin/python*"), *TREE.glob("usr/bin/*cc")]
    with tempfile.TemporaryDirectory(prefix="any place ", dir=TREE / "srv") as name:
        Path(name).chmod(0o755)
        subprocess.run(["tar", "-C", name, "-xzof", package], check=True)
        check(Path(name))
    print("the package serves in a bare Debian 12")


if __name__ == "__main__":
    main(sys.argv[1])
