"""An equal CPU quota for each node, so that a few cores stand for many slow machines (Linux control groups).

The groups are children of makobench's own, and hold only processes that it started.
"""

import os
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path

ROOT = Path("/sys/fs/cgroup")
PERIOD_US = 20_000
"""Short, because a process that has used up its quota stands still until the period ends."""


class NoQuota(Exception):
    """This machine or user cannot set one."""


@contextmanager
def cpu_quota(pids: Sequence[int], cores: float) -> Iterator[None]:
    """Limits each process to a share of a core until the end of the block. Raises: NoQuota."""
    with ExitStack() as stack:
        try:
            parent, limits = _own_group(max(1000, round(cores * PERIOD_US)))
            for pid in pids:
                group = parent / f"makobench-{os.getpid()}-{pid}"
                group.mkdir()
                stack.callback(_dissolve, group)
                for name, value in (*limits.items(), ("cgroup.procs", pid)):
                    with (group / name).open("r+") as file:  # the kernel has made it, or the controller is off
                        file.write(str(value))
        except OSError as error:
            raise NoQuota(f"{error.filename or ROOT}: {error.strerror}") from None
        yield


def _own_group(quota_us: int) -> tuple[Path, dict[str, object]]:
    """Its directory, and the files of a child that set the quota; of version 1 if that has the CPU controller."""
    lines = [line.split(":", 2) for line in Path("/proc/self/cgroup").read_text().splitlines()]
    paths = {name: path.lstrip("/") for _, names, path in lines for name in names.split(",")}
    if "cpu" in paths:
        return ROOT / "cpu" / paths["cpu"], {"cpu.cfs_period_us": PERIOD_US, "cpu.cfs_quota_us": quota_us}
    return ROOT / paths.get("", ""), {"cpu.max": f"{quota_us} {PERIOD_US}"}


def _dissolve(group: Path) -> None:
    with suppress(OSError):
        for pid in (group / "cgroup.procs").read_text().split():
            with suppress(ProcessLookupError):
                (group.parent / "cgroup.procs").write_text(pid)
        group.rmdir()
