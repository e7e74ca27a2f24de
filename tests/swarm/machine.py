"""The clock and the disk of one real node, through the preloaded `machine.c`. None of it needs root.

A power cut takes some of what was appended since a file's last sync, or leaves pages of zeros there. It may also give
a directory the files of its last sync, which is the least that POSIX promises.
"""

import atexit
import os
import shutil
import struct
import subprocess
import tempfile
from functools import cache
from pathlib import Path

PAGE = 4096
CONTROLS = {"clock_ms": 0, "sync_ms": 0, "free_bytes": -1}


@cache
def preload():
    """Builds the library, and has all processes that start from now on load it."""
    folder = tempfile.mkdtemp(prefix="makoredis-machine-")
    atexit.register(shutil.rmtree, folder)
    library, source = f"{folder}/machine.so", Path(__file__).with_suffix(".c")
    subprocess.run(["cc", "-shared", "-fPIC", "-O1", "-o", library, source, "-ldl"], check=True)
    os.environ["LD_PRELOAD"] = library


class Machine:
    def __init__(self, folder, data):
        self.folder, self.data, self.controls = folder, data, dict(CONTROLS)
        folder.mkdir()
        (folder / "controls").touch()
        self.set()
        self.settle()

    def set(self, **controls):
        self.controls |= controls
        with (self.folder / "controls").open("r+b") as file:
            file.write(struct.pack("3q", *self.controls.values()))

    def files(self):
        return sorted(path for path in self.data.rglob("*") if path.is_file())

    def settle(self):
        """Counts all that is there as synced. The node must be down."""
        shutil.rmtree(self.folder / "kept", ignore_errors=True)
        (self.folder / "kept").mkdir()
        (self.folder / "journal").write_text("")
        self._sizes, self._names = {}, {}
        self._mapped = {path.stat().st_ino: path.read_bytes() for path in self.files() if path.name == "synced"}
        for path in self.files():
            status = path.stat()
            if status.st_ino not in self._sizes:
                os.link(path, self.folder / "kept" / str(status.st_ino))
            self._sizes[status.st_ino] = status.st_size
            self._names.setdefault(path.parent.stat().st_ino, {})[path.name] = status.st_ino

    def cut_power(self, rng):
        """Takes from a killed node's directory what it has not synced."""
        lines = [line.split("\t") for line in (self.folder / "journal").read_text().split("\n")[:-1]]
        for _, inode, size, *entries in sorted(lines, key=lambda line: int(line[0])):
            self._sizes[int(inode)] = int(size)
            self._names[int(inode)] = {name: int(each) for name, each in (entry.split("/") for entry in entries)}
        loss = rng.choice(("tails", "names", "pages"))
        for folder, _, names in os.walk(self.data) if loss == "names" else ():
            self._restore_names(Path(folder), names)
        for path in self.files():
            status = path.stat()
            synced = min(status.st_size, self._sizes.get(status.st_ino, 0))
            if status.st_ino in self._mapped:  # it is never synced, so any page may be an older one
                _replace_pages(path, 0, self._mapped[status.st_ino], rng)
            elif loss == "pages":
                _replace_pages(path, synced, bytes(status.st_size), rng)
            else:
                os.truncate(path, rng.choice((synced, rng.randint(synced, status.st_size))))
        self.settle()

    def _restore_names(self, folder, names):
        for name in names:
            (folder / name).unlink()
        for name, inode in self._names.get(folder.stat().st_ino, {}).items():
            if (kept := self.folder / "kept" / str(inode)).exists():
                os.link(kept, folder / name)


def _replace_pages(path, start, older, rng):
    share = rng.choice((0.5, 1))
    with path.open("r+b") as file:
        for page in range(start // PAGE * PAGE, len(older), PAGE):
            if rng.random() < share:
                file.write(older[file.seek(max(page, start)) : page + PAGE])
