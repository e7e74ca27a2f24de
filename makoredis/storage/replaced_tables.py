"""Frees the disk blocks of the tables that a frozen view has kept, outside LevelDB's lock.

After a view closes, LevelDB 1.22 deletes all tables that were replaced meanwhile, and no write goes on until it is
done. Nearly all of that time is spent in freeing blocks. The kernel puts that off while a file is mapped, and a mapping
needs no descriptor.
"""

import ctypes
import mmap
import os
import time
from collections.abc import Callable
from threading import Thread

from makoredis.base.marks import rare_branch

TABLES_MIN = 32
"""Fewer tables are left to LevelDB."""
TABLES_MAX = 20_000
"""Linux allows a process 65,530 mappings by default."""
POLL_SECONDS = 0.5

_LIBC = ctypes.CDLL(None)
_LIBC.mmap.restype = ctypes.c_void_p
_LIBC.mmap.argtypes = (ctypes.c_void_p, ctypes.c_size_t, ctypes.c_int, ctypes.c_int, ctypes.c_int, ctypes.c_long)
_LIBC.munmap.argtypes = (ctypes.c_void_p, ctypes.c_size_t)
_MAP_FAILED = ctypes.c_void_p(-1).value


def release_tables(find_replaced: Callable[[], set[str]], close_view: Callable[[], None]) -> None:
    """Closes a view; in a thread if it may have kept many tables.

    Args:
        find_replaced: returns the paths of the tables that exist and are not part of the store.
    """
    paths = find_replaced()
    if len(paths) < TABLES_MIN:
        close_view()
    else:
        rare_branch("store: a thread frees the tables of a view")
        Thread(target=_free, args=(paths, find_replaced, close_view), name="tables", daemon=True).start()


def _free(paths: set[str], find_replaced: Callable[[], set[str]], close_view: Callable[[], None]) -> None:
    """Keeps each table mapped until LevelDB has deleted it."""
    mapped = {path: address for path in sorted(paths)[:TABLES_MAX] if (address := _map(path))}
    close_view()
    while mapped:
        time.sleep(POLL_SECONDS)
        for path in mapped.keys() - find_replaced():
            _LIBC.munmap(mapped.pop(path), 1)


def _map(path: str) -> int | None:
    """Returns the address of a mapping that is never read; None if there can be none."""
    try:
        descriptor = os.open(path, os.O_RDONLY)
    except OSError:
        return None
    address: int | None = _LIBC.mmap(None, 1, mmap.PROT_READ, mmap.MAP_SHARED, descriptor, 0)
    os.close(descriptor)
    return None if address == _MAP_FAILED else address
