"""Simulates a slower disk, such as a cloud volume, by a preloaded library that delays each sync of a server.

Syncs of several threads overlap, and bandwidth is not limited.
"""

import os
import shutil
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from tempfile import TemporaryDirectory

from makobench.console import BenchError

LIBRARY = "makobench-volume.so"
_SOURCE = """
#define _GNU_SOURCE
#include <errno.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

static int delayed(long call, int fd) {
    struct timespec left = {DELAY_NS / 1000000000, DELAY_NS % 1000000000};
    while (nanosleep(&left, &left) != 0 && errno == EINTR) {}
    return syscall(call, fd);
}

int fsync(int fd) { return delayed(SYS_fsync, fd); }
int fdatasync(int fd) { return delayed(SYS_fdatasync, fd); }
"""


@contextmanager
def slow_syncs(sync_ms: float) -> Iterator[list[str]]:
    """Yields the words to put before a command so that each of its syncs takes `sync_ms` longer."""
    if not sync_ms:
        yield []
        return
    if shutil.which("cc") is None:
        raise BenchError("a simulated volume needs a C compiler, and there is no cc on the PATH (Debian: gcc)")
    with TemporaryDirectory(prefix="makobench-") as folder:
        library = str(Path(folder, LIBRARY))
        words = ["cc", "-shared", "-fPIC", f"-DDELAY_NS={round(sync_ms * 1e6)}LL", "-o", library, "-x", "c", "-"]
        done = subprocess.run(words, input=_SOURCE, capture_output=True, text=True, check=False)
        if done.returncode:
            raise BenchError(f"cc could not compile the simulated volume:\n{done.stderr}")
        yield ["env", f"LD_PRELOAD={library} {os.environ.get('LD_PRELOAD', '')}".strip()]


def require_slow_syncs(pid: int) -> None:
    """The dynamic loader skips a library that it cannot load, so a run would report the local disk as the volume."""
    if LIBRARY not in Path(f"/proc/{pid}/maps").read_text(errors="replace"):
        raise BenchError(
            "a server did not load the simulated volume. It must be linked dynamically, "
            "and TMPDIR must allow execution and have no space or colon in its path"
        )
