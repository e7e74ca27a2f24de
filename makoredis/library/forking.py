"""Keeps a database's lock, files, ports and connections out of the program's forked children (docs/adr/0091).

A child gets a copy of every descriptor, and a lock or a port is free only when all copies are closed. So the child
drops its copies, and `fork` returns in the parent only then: the parent may close and reopen the database at once.

Left out: ports of a node that another thread is just opening or closing, HTTP connections, and descriptors that hold
nothing, such as trio's own epoll.
"""

import os
import select
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager, suppress
from threading import get_ident
from typing import Final

CHILD_WAIT_MS: Final = 5000
"""After this the parent goes on without the child, which a debugger may have stopped."""

_owners: list[Callable[[], Iterable[int]]] = []
_pipes: dict[int, tuple[int, int]] = {}
"""By forking thread. The child closes its copy when it is done."""


@contextmanager
def kept_from_children(descriptors: Callable[[], Iterable[int]]) -> Iterator[None]:
    """A child that is forked during the block calls the function, and drops the descriptors that it returns."""
    _owners.append(descriptors)
    try:
        yield
    finally:
        _owners.remove(descriptors)


def open_files(paths: tuple[str, ...]) -> Iterator[int]:
    """This process's descriptors of these files, and of the files below these directories."""
    prefixes = tuple(f"{path}/" for path in paths)
    for name in os.listdir("/proc/self/fd"):
        with suppress(FileNotFoundError):  # that of the listing itself
            if f"{os.readlink(f'/proc/self/fd/{name}')}/".startswith(prefixes):
                yield int(name)


def _before_fork() -> None:
    if _owners:
        _pipes[get_ident()] = os.pipe()


def _in_parent() -> None:
    if (pipe := _pipes.pop(get_ident(), None)) is not None:
        reader, writer = pipe
        os.close(writer)
        try:
            poller = select.poll()
            poller.register(reader)
            poller.poll(CHILD_WAIT_MS)
        finally:
            os.close(reader)


def _in_child() -> None:
    try:
        while _owners:
            with open(os.devnull, "r+b", buffering=0) as null:
                # Replaced, not closed: inherited objects still have the numbers, and may close them later.
                for descriptor in [each for each in _owners.pop()() if each >= 0]:
                    os.dup2(null.fileno(), descriptor, inheritable=False)
    finally:
        while _pipes:
            for descriptor in _pipes.popitem()[1]:
                os.close(descriptor)


os.register_at_fork(before=_before_fork, after_in_parent=_in_parent, after_in_child=_in_child)
