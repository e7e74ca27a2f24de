"""What results record of where they come from, and what processes use (Linux's /proc)."""

import json
import os
import platform
import subprocess
import tempfile
from contextlib import suppress
from functools import cache
from importlib import metadata
from pathlib import Path
from urllib.parse import unquote, urlparse


def cpu_seconds(pid: int) -> float:
    """CPU time of all threads of a process, in both modes."""
    nanoseconds = 0
    for path in Path(f"/proc/{pid}/task").glob("*/schedstat"):
        with suppress(OSError):  # the thread has just ended
            nanoseconds += int(path.read_text().split()[0])
    return nanoseconds / 1e9


def _stat_seconds(pid: int, first_field: int) -> float:
    fields = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()
    return sum(map(int, fields[first_field:15])) / os.sysconf("SC_CLK_TCK")


def cpu_seconds_with_children(pid: int) -> float:
    """Returns the CPU time of a process and of its ended threads and children, to a precision of one clock tick."""
    return _stat_seconds(pid, 11)


def children_cpu_seconds(pid: int) -> float:
    """Returns the part of that which the ended children have used."""
    return _stat_seconds(pid, 13)


def peak_resident_bytes(pid: int) -> int:
    return 1024 * int(Path(f"/proc/{pid}/status").read_text().partition("VmHWM:")[2].split()[0])


def resident_bytes(pid: int) -> int:
    return int(Path(f"/proc/{pid}/statm").read_text().split()[1]) * os.sysconf("SC_PAGE_SIZE")


def anonymous_bytes(pid: int) -> int:
    """Returns the resident memory without mapped files, which the kernel can drop."""
    resident, shared = map(int, Path(f"/proc/{pid}/statm").read_text().split()[1:3])
    return (resident - shared) * os.sysconf("SC_PAGE_SIZE")


def cores() -> int:
    return len(os.sched_getaffinity(0))


@cache
def hardware() -> str:
    """Of the machine that makobench runs on."""
    lines = Path("/proc/cpuinfo").read_text().splitlines()
    model = next((line.partition(":")[2].strip() for line in lines if "model name" in line), platform.machine())
    memory = os.sysconf("SC_PHYS_PAGES") * os.sysconf("SC_PAGE_SIZE") / 2**30
    kernel = ".".join(platform.release().split(".")[:2])
    disk = _output("stat", "--file-system", "--format=%T", tempfile.gettempdir()).replace("ext2/ext3", "ext4")
    return f"{cores()} cores of {model}, {memory:.0f} GiB, Linux {kernel}, {disk}, Python {platform.python_version()}"


@cache
def commit() -> str:
    """Of the checkout that makobench runs in or was installed from; `-dirty` marks uncommitted changes."""
    folders = [Path(__file__).parents[1]]
    with suppress(metadata.PackageNotFoundError):
        origin = json.loads(metadata.distribution("makoredis").read_text("direct_url.json") or "{}")
        if "vcs_info" in origin:
            return str(origin["vcs_info"]["commit_id"][:7])
        if "dir_info" in origin:
            folders.append(Path(unquote(urlparse(origin["url"]).path)))
    for folder in folders:
        if (folder / ".git").exists():
            return _output("git", "-C", str(folder), "describe", "--always", "--dirty", "--exclude=*")
    return "unknown"


def _output(*words: str) -> str:
    try:
        return subprocess.run(words, capture_output=True, text=True, check=True).stdout.strip()
    except OSError, subprocess.CalledProcessError:
        return "unknown"
