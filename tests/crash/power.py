"""What a power cut may leave of a directory, at each sync of a real process.

A preloaded library reports every fsync, fdatasync and msync before it happens. The process is stopped meanwhile, and
the tree is read. A file's content is durable as of its last sync, and a directory's entries as of the directory's.
"""

import os
import shutil
import signal
import socket
import subprocess
import threading
from collections.abc import Callable, Iterator
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from random import Random

import pytest

from tests.forked_process import pause

PAGE = 4096
_LIBRARY = r"""
#define _GNU_SOURCE
#include <fcntl.h>
#include <pthread.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/stat.h>
#include <unistd.h>

static pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER;

/* Nothing is really synced: the test keeps the durable state. */
static int report(long inode) {
    int channel = atoi(getenv("SYNC_CHANNEL"));
    long message[2] = {getpid(), inode};
    char answer;
    pthread_mutex_lock(&lock);
    if (write(channel, message, sizeof message) > 0) while (read(channel, &answer, 1) < 0) {}
    pthread_mutex_unlock(&lock);
    return 0;
}
int fsync(int fd) { struct stat status; return fstat(fd, &status) ? -1 : report(status.st_ino); }
int fdatasync(int fd) { return fsync(fd); }
int msync(void *address, size_t length, int flags) {
    unsigned long start, end, inode = 0;
    char line[4200];
    FILE *maps = fopen("/proc/self/maps", "r");
    while (fgets(line, sizeof line, maps))
        if (sscanf(line, "%lx-%lx %*s %*s %*s %lu", &start, &end, &inode) == 3 && end > (unsigned long)address) break;
    fclose(maps);
    return report(inode);
}
"""

Nodes = dict[int, bytes | dict[str, int]]
"""By inode, a file's content or a directory's entries."""
Tree = dict[str, "bytes | Tree"]


def _pages(old: bytes, new: bytes, is_written: Callable[[int], bool]) -> bytes:
    """The new size, and some of the new pages."""
    old = old[: len(new)].ljust(len(new), b"\0")
    return b"".join((new if is_written(at) else old)[at : at + PAGE] for at in range(0, len(new), PAGE))


def _torn(old: bytes, new: bytes, rng: Random) -> bytes:
    end = rng.randint(min(len(old), len(new)), len(new))
    return new[:end]


LOSSES: dict[str, Callable[[bytes, bytes, Random], bytes]] = {
    "lost": lambda old, new, rng: old,
    "torn": _torn,
    "zeroed": lambda old, new, rng: _pages(old, new, lambda at: False),
    "last pages zeroed": lambda old, new, rng: _pages(old, new, lambda at: at <= len(old)),
    "some pages zeroed": lambda old, new, rng: _pages(old, new, lambda at: rng.random() < 0.5),
}
"""What may become of a file, given what it had at its last sync and what it has now."""


@dataclass
class Moment:
    """Just before one sync."""

    root: int
    durable: Nodes
    present: Nodes
    promised: object
    keeps_synced_tables: bool = False
    """The sync of a table makes its directory entry durable too, as on ext4 and XFS. LevelDB's flushes rely on that."""

    def outcomes(self, rng: Random) -> Iterator[tuple[str, Tree]]:
        """What a cut may leave, each with its name."""
        for name, lose in LOSSES.items():
            for entries, keeps in (("kept", 1.0), ("lost", 0.0), ("kept in some directories", 0.5)):
                yield f"data {name}, entries {entries}", self._left(self.root, lose, keeps, rng)

    def killed(self) -> Tree:
        """Returns what a kill leaves, which is everything."""
        return self._left(self.root, lambda old, new, rng: new, 1.0, Random())

    def _left(self, inode: int, lose: Callable[[bytes, bytes, Random], bytes], keeps: float, rng: Random):
        new = self.present[inode]
        old = self.durable.get(inode, type(new)())
        if isinstance(new, bytes):
            return new if new == old else lose(old, new, rng)
        entries = new if rng.random() < keeps else old
        if self.keeps_synced_tables:
            entries = entries | {name: at for name, at in new.items() if name.endswith(".ldb") and at in self.durable}
        return {name: self._left(each, lose, keeps, rng) for name, each in sorted(entries.items())}


def write_tree(path: Path, tree: Tree) -> None:
    path.mkdir()
    for name, content in tree.items():
        write_tree(path / name, content) if isinstance(content, dict) else (path / name).write_bytes(content)


class Recorder:
    """Runs processes that write below a directory, and keeps a `Moment` for each of their syncs."""

    def __init__(self, folder: Path, root: Path, promised: Callable[[], object]) -> None:
        """
        Args:
            promised: says what has been acknowledged so far.
        """
        if shutil.which("cc") is None:
            pytest.skip("there is no C compiler")
        self._library = folder / "syncs.so"
        subprocess.run(["cc", "-shared", "-fPIC", "-xc", "-", "-o", self._library], input=_LIBRARY.encode(), check=True)
        self._root, self._promised = root, promised
        self.moments: list[Moment] = []
        self._durable: Nodes = {}
        self._present: Nodes = {}
        self._held: dict[int, int] = {}
        """Open descriptors, so that no inode is used twice."""
        self._read(root)
        self._durable.update(self._present)  # what is there at first has been synced
        self._own, self._theirs = socket.socketpair()
        self._thread = threading.Thread(target=self._serve)
        self._thread.start()

    def start(self, words: list[str], **options) -> subprocess.Popen:
        channel = self._theirs.fileno()
        environment = {**os.environ, "LD_PRELOAD": str(self._library), "SYNC_CHANNEL": str(channel)}
        return subprocess.Popen(words, env=environment, pass_fds=[channel], **options)

    def close(self) -> None:
        """When the processes have ended. Adds a last moment."""
        self._theirs.close()
        self._thread.join()
        self._own.close()
        self._note()
        for descriptor in self._held.values():
            os.close(descriptor)

    def _serve(self) -> None:
        while message := self._own.recv(16):
            process, inode = memoryview(message).cast("l")
            pause(process)
            try:
                self._note()
                if inode in self._present:
                    self._durable[inode] = self._present[inode]
            finally:
                os.kill(process, signal.SIGCONT)
                self._own.send(b".")

    def _note(self) -> None:
        promised = self._promised()
        self.moments.append(Moment(self._read(self._root), dict(self._durable), dict(self._present), promised))

    def _read(self, path: Path) -> int:
        descriptor = os.open(path, os.O_RDONLY)
        status = os.fstat(descriptor)
        if self._held.setdefault(status.st_ino, descriptor) != descriptor:
            os.close(descriptor)
        if path.is_dir():
            content = {}
            for each in path.iterdir():
                with suppress(FileNotFoundError):
                    content[each.name] = self._read(each)
        else:
            content = os.pread(self._held[status.st_ino], status.st_size, 0)
        if self._present.get(status.st_ino) != content:  # else the moments share it
            self._present[status.st_ino] = content
        return status.st_ino
