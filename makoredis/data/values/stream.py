"""A stream: entries in the order of their ids, in nodes of a hundred or so, with consumer groups beside them.

An id is one integer, `milliseconds << 64 | sequence`: it compares, counts on and is looked up as such.

Redis keeps a stream as a radix tree of listpacks, and that shows in two places: approximate trimming (`MAXLEN ~`) drops
whole nodes only, and DUMP writes node by node. So nodes are filled here by the same rule, which needs the number of
bytes that the listpack would have; the entries themselves are packed in another way (`stream_node`).

With cold values a `Page` may stand for a run of nodes that are on disk. Reading leaves it there, and a change replaces
it by its nodes first (`open`).

Invariants:
* `nodes` is ordered by the id that each node was begun with; a node holds at least one entry.
* Ids ascend within a node and over the nodes; all are at most `last_id`.
* `length` is the number of entries over all nodes.
* `resident_bytes` is `runs_bytes(nodes)`, and `sums` are those of `groups`.

Cost: appending is O(1), seeking O(log n), removing costs O(entries per node); removing a whole node also moves the
pointers to the later ones. Unlike other collections, a stream may be empty.
"""

from collections.abc import Iterator, Sequence
from typing import Any

from makoredis.data.tables import is_due, shrink
from makoredis.data.values.frozen import FrozenBlocks
from makoredis.data.values.page import Page
from makoredis.data.values.stream_group import NEVER_ACTIVE, Consumer, Group, GroupSums, Pending, Reader
from makoredis.data.values.stream_node import SEQUENCE_BITS, SEQUENCE_MAX, Entry, Node, StreamId
from makoredis.data.values.stream_producers import Producers

__all__ = [
    "ID_MAX", "NODE_BYTES_MAX", "SEQUENCE_BITS", "SEQUENCE_MAX", "Entry", "Stream", "StreamId", "id_text", "pack_id",
    "stream_id", "unpack_id",
]  # fmt: skip

ID_MAX = 2**128 - 1
NODE_BYTES_MAX = 1 << 30
"""The most that one node may hold, whatever the configuration says."""

Run = Node | Page


def stream_id(milliseconds: int, sequence: int) -> StreamId:
    return milliseconds << SEQUENCE_BITS | sequence


def id_text(id: StreamId) -> bytes:
    """An id as clients see it."""
    return b"%d-%d" % (id >> SEQUENCE_BITS, id & SEQUENCE_MAX)


def pack_id(id: StreamId) -> bytes:
    return id.to_bytes(16, "big")


def unpack_id(packed: bytes) -> StreamId:
    return int.from_bytes(packed, "big")


def _places(node: Node, first: StreamId, last: StreamId) -> tuple[int, int]:
    """Where a node's entries with ids from `first` to `last` start and end."""
    start = node.count_below(first) if node.key < first else 0
    return start, max(start, node.count_below(last + 1)) if node.last_id > last else node.count


def nodes_of(run: Run) -> list[Node]:
    """Not to be changed. Raises: Unreadable."""
    return [run] if isinstance(run, Node) else run.content.read()


def copy_of(run: Run) -> Run:
    return run.copy() if isinstance(run, Node) else run


def runs_bytes(runs: list[Any]) -> int:
    """The memory of the nodes among some runs. Those of a page are on disk."""
    return sum([run.memory_bytes() for run in runs if isinstance(run, Node)])


def _may_go(run: Run, removed: int, excess: int, below: StreamId, limit: int) -> bool:
    after = removed + run.count
    return not (limit and after > limit) and (after <= excess or run.last_id < below)


def _position(runs: list[Any], id: StreamId) -> int:
    """Of the last node or page that was begun at or before an id; -1 if there is none."""
    low, high = 0, len(runs)
    while low < high:
        middle = (low + high) // 2
        run: Run = runs[middle]
        if run.key <= id:
            low = middle + 1
        else:
            high = middle
    return low - 1


class Stream:
    """See the module.

    Attributes:
        last_id: the highest id ever given; 0 when there was none.
        max_deleted_id: the highest id that XDEL removed; 0 when there was none.
        entries_added: how many entries were ever added.
        groups: consumer groups by name; changed by `add_group` and `drop_group` only.
        producers: what XADD IDMP remembers; None until the stream has used or configured that.
    """

    __slots__ = (
        "entries_added", "frozen", "groups", "is_paged", "last_id", "length", "max_deleted_id", "nodes",
        "producers", "resident_bytes", "sums",
    )  # fmt: skip

    def __init__(self) -> None:
        self.nodes: list[Run] = []
        self.length = 0
        self.resident_bytes = 0
        self.last_id: StreamId = 0
        self.max_deleted_id: StreamId = 0
        self.entries_added = 0
        self.groups: dict[bytes, Group] = {}
        self.sums = GroupSums()
        self.producers: Producers | None = None
        self.frozen: FrozenBlocks[Run] | None = None
        """The nodes as a checkpoint reads them."""
        self.is_paged = False
        """Whether it has ever had a page."""

    def __len__(self) -> int:
        return self.length

    def weight_of_groups(self) -> int:
        """Returns how many groups, consumers, pending entries and records a copy has to take along."""
        return len(self.groups) + self.sums.consumers + self.sums.pending + self.record_count()

    def record_count(self) -> int:
        return 0 if self.producers is None else len(self.producers)

    def needs_redis_8_8(self) -> bool:
        """Returns whether it has producers or released entries, which older forms cannot hold."""
        return self.producers is not None or any(group.released_count for group in self.groups.values())

    # -- reading

    @property
    def tail(self) -> Node | None:
        """The last node, where entries are appended. It is in memory from now on."""
        if len(self.nodes) == 0:
            return None
        last = self.nodes[-1]
        return last if isinstance(last, Node) else self.open(last.last_id)

    def all_nodes(self) -> Iterator[Node]:
        for run in self.nodes:
            yield from nodes_of(run)

    def node_count(self) -> int:
        if not self.is_paged:
            return len(self.nodes)
        return sum([1 if isinstance(run, Node) else run.node_count for run in self.nodes])

    @property
    def first_entry_id(self) -> StreamId:
        """The id of the oldest entry; 0 when there is none."""
        return nodes_of(self.nodes[0])[0].id_at(0) if self.length else 0

    @property
    def last_entry_id(self) -> StreamId:
        """The id of the newest entry; 0 when there is none."""
        return nodes_of(self.nodes[-1])[-1].id_at(-1) if self.length else 0

    def get(self, id: StreamId) -> tuple[bytes, ...] | None:
        """The fields of an entry."""
        found = self.find(id)
        return None if found is None else found[0].read(found[1], found[1] + 1)[0][1]

    def find(self, id: StreamId) -> tuple[Node, int] | None:
        """The node and the place of an entry."""
        position = _position(self.nodes, id)
        if position < 0:
            return None
        nodes = nodes_of(self.nodes[position])
        node = nodes[_position(nodes, id)]
        at = node.count_below(id)
        return (node, at) if at < node.count and node.id_at(at) == id else None

    def range(self, first: StreamId, last: StreamId, count: int = 0) -> list[Entry]:
        """The entries with ids from `first` to `last`, both included; at most `count` unless that is 0."""
        entries: list[Entry] = []
        for position in range(max(0, _position(self.nodes, first)), len(self.nodes)):
            run = self.nodes[position]
            if run.key > last:
                break
            if run.last_id < first:
                continue
            nodes = nodes_of(run)
            for at in range(max(0, _position(nodes, first)), _position(nodes, last) + 1):
                start, end = _places(nodes[at], first, last)
                if count and end - start > count - len(entries):
                    end = start + count - len(entries)
                entries += nodes[at].read(start, end)
                if count and len(entries) == count:
                    return entries
        return entries

    def reverse_range(self, first: StreamId, last: StreamId, count: int = 0) -> list[Entry]:
        """As `range`, but from the newest to the oldest."""
        entries: list[Entry] = []
        for position in range(_position(self.nodes, last), -1, -1):
            run = self.nodes[position]
            if run.last_id < first:
                break
            nodes = nodes_of(run)
            for at in range(_position(nodes, last), max(0, _position(nodes, first)) - 1, -1):
                start, end = _places(nodes[at], first, last)
                if count and end - start > count - len(entries):
                    start = end - (count - len(entries))
                entries += nodes[at].read(start, end)[::-1]
                if count and len(entries) == count:
                    return entries
        return entries

    def fitting_count(self, first: StreamId, last: StreamId, count: int, is_reverse: bool, bytes_max: int) -> int:
        """About how many entries of a range are in its first pages with so many bytes; 0 for all."""
        position = _position(self.nodes, last) if is_reverse else max(0, _position(self.nodes, first))
        found = size = 0
        while 0 <= position < len(self.nodes) and not 0 < count <= found:
            run = self.nodes[position]
            if (run.last_id < first) if is_reverse else (run.key > last):
                break
            if isinstance(run, Page):
                size += run.size
                if size > bytes_max and found:
                    return found
            if first <= run.key and run.last_id <= last:
                found += run.count
            position += -1 if is_reverse else 1
        return 0

    def has_tombstone_from(self, first: StreamId) -> bool:
        """Whether XDEL may have left a gap among the entries from an id on (as far as Redis keeps account of it)."""
        deleted = self.max_deleted_id
        return bool(self.length and deleted) and self.first_entry_id <= deleted and first <= deleted

    def entries_before(self, id: StreamId) -> int:
        """How many entries were ever added up to an id (that one included); -1 when it cannot be told."""
        if not self.entries_added:
            return 0
        if (not self.length and id <= self.last_id) or id == self.last_id:
            return self.entries_added
        if id > self.last_id:
            return -1
        first = self.first_entry_id
        if self.max_deleted_id < first:
            if id < first:
                return self.entries_added - self.length
            if id == first:
                return self.entries_added - self.length + 1
        return -1

    def count_of_whole_nodes(self, excess: int = 0, below: StreamId = 0, limit: int = 0) -> int:
        """How many of the oldest entries go when only whole nodes may.

        Args:
            excess: trim up to so many entries, or
            below: trim entries with lower ids than this.
            limit: trim no more entries than this; 0 = any number.
        """
        removed = 0
        for run in self.nodes:
            if _may_go(run, removed, excess, below, limit):
                removed += run.count
                continue
            for node in nodes_of(run):
                if not _may_go(node, removed, excess, below, limit):
                    break
                removed += node.count
            break
        return removed

    def count_below(self, id: StreamId) -> int:
        """How many entries have an id under this one."""
        count = 0
        for run in self.nodes:
            if run.key >= id:
                break
            count += run.count if run.last_id < id else sum([node.count_below(id) for node in nodes_of(run)])
        return count

    # -- changing (by effects only)

    def append(self, id: StreamId, fields: tuple[bytes, ...], node_bytes_max: int, node_entries_max: int) -> bool:
        """Adds an entry; its id is above `last_id`. Returns whether it began a new node."""
        node = self.tail
        is_new = node is None or self._is_full(node, fields, node_bytes_max, node_entries_max)
        if is_new:
            if node is not None:
                node.seal()
            node = Node(id, fields[::2])
            self.nodes.append(node)
        assert node is not None
        before = 0 if is_new else node.memory_bytes()
        self.edit(node).append(id, fields)
        self.resident_bytes += node.memory_bytes() - before
        self.length += 1
        self.entries_added += 1
        self.last_id = id
        return is_new

    def edit(self, node: Node) -> Node:
        """To be called before a node is changed. Returns it."""
        if self.frozen is not None:
            self.frozen.save(node)
        return node

    def _is_full(self, node: Node, fields: Sequence[bytes], bytes_max: int, entries_max: int) -> bool:
        if not 0 < bytes_max < NODE_BYTES_MAX:
            bytes_max = NODE_BYTES_MAX
        if node.listpack_bytes() + sum(map(len, fields)) >= bytes_max:
            return True
        return 0 < entries_max <= node.count + node.deleted

    def open(self, id: StreamId) -> Node:
        """The last node that was begun at or before an id. It is in memory from now on. Raises: Unreadable."""
        position = _position(self.nodes, id)
        run = self.nodes[position]
        if isinstance(run, Node):
            return run
        nodes = run.content.take()
        self.replace(position, position + 1, nodes)
        node: Node = nodes[_position(nodes, id)]
        return node

    def replace(self, start: int, stop: int, runs: list[Any]) -> list[Run]:
        """Puts some runs in the place of others, and returns those. The caller keeps `length`."""
        removed = self.nodes[start:stop]
        self.nodes[start:stop] = runs
        self.resident_bytes += runs_bytes(runs) - runs_bytes(removed)
        return removed

    def append_node(self, node: Node) -> None:
        """Adds a node to the end of a stream that is being loaded. It opens no page, whatever was deleted there."""
        self.replace(len(self.nodes), len(self.nodes), [node])
        self.length += node.count

    def add_node(self, node: Node) -> None:
        """Puts a node in (or back); its entries count."""
        position = _position(self.nodes, node.key)
        if position >= 0 and self.nodes[position].last_id > node.key:  # it belongs into a page
            self.open(node.key)
            position = _position(self.nodes, node.key)
        self.replace(position + 1, position + 1, [node])
        self.length += node.count

    def drop_node(self, node: Node) -> None:
        """Takes a node out that is in memory, with what entries it still has."""
        position = _position(self.nodes, node.key)
        self.replace(position, position + 1, [])
        self.length -= node.count

    def add_pages(self, pages: list[Page]) -> None:
        """Adds pages to the end of a stream that is being loaded."""
        self.put_pages(len(self.nodes), len(self.nodes), pages)
        self.length += sum([page.count for page in pages])

    def put_pages(self, start: int, stop: int, pages: list[Page]) -> None:
        """Replaces some nodes by the pages that have them."""
        self.replace(start, stop, pages)
        self.is_paged = True

    def splice(self, start: int, count: int, runs: list[Any]) -> list[Run]:
        """Replaces the nodes with `count` entries of a staged stream by some runs. Returns them."""
        first = self._split_at(start)
        stop = self._split_at(start + count)
        removed = self.replace(first, stop, runs)
        self.length += sum([run.count for run in runs]) - count
        return removed

    def _split_at(self, index: int) -> int:
        """Has a run begin with the node that begins at an index, and returns its position. Raises: Unreadable."""
        if index == self.length:
            return len(self.nodes)
        position = 0
        while index:
            run = self.nodes[position]
            if run.count <= index:
                index -= run.count
                position += 1
            else:
                assert isinstance(run, Page)
                self.replace(position, position + 1, run.content.take())
        return position

    def add_group(self, name: bytes, group: Group) -> None:
        """Adds a group under a new name, or puts one back."""
        self.groups[name], group.sums = group, self.sums
        self.sums.consumers += len(group.consumers)
        self.sums.pending += len(group.pending)

    def drop_group(self, name: bytes) -> Group:
        """Removes a group. Returns it, for `add_group`."""
        group = self.groups.pop(name)
        if is_due(len(self.groups)):
            shrink(self.groups)
        self.sums.consumers -= len(group.consumers)
        self.sums.pending -= len(group.pending)
        group.sums = GroupSums()
        return group

    def without_entries(self) -> "Stream":
        """A stream that shares the groups of this one."""
        other = Stream()
        other.take_groups(self)
        return other

    def for_readers(self, readers: list[Reader]) -> "Stream":
        """Returns a stream for encoding that shares the entries of this one, and has only what some readers use."""
        other = Stream()
        other.nodes, other.length, other.is_paged = self.nodes, self.length, self.is_paged
        other.last_id, other.max_deleted_id, other.entries_added = self.last_id, self.max_deleted_id, self.entries_added
        for group_name, name, reads_pending in sorted(readers, reverse=True):  # of two, the one that needs more
            group = self.groups.get(group_name)
            if group is None:
                continue
            if group_name not in other.groups:
                other.add_group(group_name, Group(group.last_id, group.entries_read))
            consumer, own = group.consumers.get(name), other.groups[group_name]
            if consumer is not None and name not in own.consumers:
                own.add_consumer(name, consumer if reads_pending else Consumer(consumer.seen_ms, consumer.active_ms))
        return other

    def take_groups(self, other: "Stream") -> None:
        """Also its ids, counters and producers."""
        self.producers = other.producers
        self.last_id, self.max_deleted_id = other.last_id, other.max_deleted_id
        self.entries_added, self.groups, self.sums = other.entries_added, other.groups, other.sums

    def downgrade(self) -> None:
        """Drops the producers of a stream that no key has, and gives its released entries to a consumer named ""."""
        self.producers = None
        for group in self.groups.values():
            if group.released_count and b"" not in group.consumers:
                group.add_consumer(b"", Consumer(0, NEVER_ACTIVE))
            for id in group.released_ids():
                group.put(id, Pending(b"", 0, group.pending.entries[id].delivery_count))

    def take_entries(self, other: "Stream") -> None:
        """Copies of its nodes; pages are shared."""
        self.nodes = [copy_of(run) for run in other.nodes]
        self.length, self.is_paged, self.resident_bytes = other.length, other.is_paged, other.resident_bytes
