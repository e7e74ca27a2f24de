"""A run of a list's elements, or of a stream's nodes, that is on disk (docs/adr/0137). A page never changes."""

from typing import Any, Protocol


class PageContent(Protocol):
    """Keeps one page on disk for as long as it is referenced. Reading it raises Unreadable."""

    number: int

    def read(self) -> list[Any]:
        """The elements or nodes, which are shared with other readers."""

    def take(self) -> list[Any]:
        """A copy that may be changed."""

    def encoded(self) -> bytes:
        """As a part of elements."""

    def release(self, value: Any) -> None:
        """Pages out a list or stream of the same shard, if the disk has room."""

    def copy_bytes_max(self) -> float:
        """Of a value that this node may bring into memory whole."""


class Page:
    """What stays in memory of it.

    Attributes:
        count: elements or entries.
        size: stored bytes.
        node_count, key, last_id: of a stream's page; the last two as its first and its last node have them.
    """

    __slots__ = ("content", "count", "key", "last_id", "node_count", "size")

    def __init__(self, content: PageContent, count: int, size: int, node_count: int, key: int, last_id: int) -> None:
        self.content = content
        self.count = count
        self.size = size
        self.node_count = node_count
        self.key = key
        self.last_id = last_id

    def __len__(self) -> int:
        return self.count

    def listpack_bytes(self) -> int:
        """About what its nodes say together."""
        return self.size
