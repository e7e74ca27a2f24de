"""The ways in which a disk damages a file."""

import os
from pathlib import Path
from random import Random

SECTOR_BYTES = 512


def _used_bytes(path: Path) -> int:
    """Some files end with space that is reserved, and zero anyway."""
    return max(1, len(path.read_bytes().rstrip(b"\0")))


def flip_bit(path: Path, rng: Random) -> None:
    at = rng.randrange(_used_bytes(path))
    with path.open("r+b") as file:
        byte = os.pread(file.fileno(), 1, at) or b"\0"
        os.pwrite(file.fileno(), bytes([byte[0] ^ 1 << rng.randrange(8)]), at)


def zero_sector(path: Path, rng: Random) -> None:
    at = rng.randrange(_used_bytes(path)) // SECTOR_BYTES * SECTOR_BYTES
    with path.open("r+b") as file:
        os.pwrite(file.fileno(), bytes(min(SECTOR_BYTES, path.stat().st_size - at)), at)


def cut(path: Path, rng: Random) -> None:
    os.truncate(path, rng.randrange(_used_bytes(path)))


def remove(path: Path, rng: Random) -> None:
    path.unlink()


WAYS = {"bit": flip_bit, "sector": zero_sector, "cut": cut, "missing": remove}
