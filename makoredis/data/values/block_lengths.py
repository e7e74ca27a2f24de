"""The lengths of a sequence of blocks, as a counted B-tree. Lists and sorted sets find their n-th element with it.

Finding an element, and changing, adding or removing a block, take O(log n). So the tree is never built again.

Left out: merging nodes. An empty node is removed, and a sparse one only costs its memory.
"""

from typing import Final

WIDTH_MAX: Final = 32
"""A node with more entries is split."""


class _Node:
    """A leaf has an entry for each of its blocks, and any other node has one for each child."""

    __slots__ = ("blocks", "children", "elements")

    def __init__(self, elements: list[int], blocks: list[int], children: "list[_Node]") -> None:
        self.elements = elements
        self.blocks = blocks
        """With `elements`, how many each entry stands for. Empty in a leaf."""
        self.children = children

    def block_count(self) -> int:
        count: int = sum(self.blocks) if len(self.children) > 0 else len(self.elements)
        return count

    def pieces(self) -> "list[_Node]":
        """Returns nodes of an allowed width with this one's entries; none if it is empty."""
        width = len(self.elements)
        if 0 < width <= WIDTH_MAX:
            return [self]
        count = (width + WIDTH_MAX - 1) // WIDTH_MAX
        spans = [(width * at // count, width * (at + 1) // count) for at in range(count)]
        return [_Node(self.elements[a:b], self.blocks[a:b], self.children[a:b]) for a, b in spans]

    def adopt(self, start: int, stop: int, children: "list[_Node]") -> None:
        """Replaces some of its children."""
        self.elements[start:stop] = [sum(child.elements) for child in children]
        self.blocks[start:stop] = [child.block_count() for child in children]
        self.children[start:stop] = children

    def replace(self, start: int, count: int, lengths: list[int]) -> None:
        """Replaces `count` blocks. The node may be empty or too wide afterwards."""
        if len(self.children) == 0:
            self.elements[start : start + count] = lengths
            return
        first = 0
        while first < len(self.children) - 1 and start >= self.blocks[first]:
            start -= self.blocks[first]
            first += 1
        at, pieces = first, list[_Node]()
        while at == first or count > 0:
            child, taken = self.children[at], min(count, self.blocks[at] - start)
            child.replace(start, taken, lengths)
            pieces += child.pieces()
            at, start, count, lengths = at + 1, 0, count - taken, []
        self.adopt(first, at, pieces)


class BlockLengths:
    """Blocks are numbered from 0, and so are the elements of all blocks together."""

    __slots__ = ("_root",)

    def __init__(self, lengths: list[int]) -> None:
        self._root = _Node([], [], [])
        self.replace(0, 0, lengths)

    def locate(self, index: int) -> tuple[int, int]:
        """Returns the block of an element, and its offset there."""
        node, number = self._root, 0
        while True:
            elements, at, is_leaf = node.elements, 0, len(node.children) == 0
            while index >= (length := elements[at]):
                index -= length
                number += 1 if is_leaf else node.blocks[at]
                at += 1
            if is_leaf:
                return number, index
            node = node.children[at]

    def before(self, number: int) -> int:
        """Returns how many elements precede a block."""
        node, total = self._root, 0
        while len(node.children) > 0:
            at = 0
            while number >= (count := node.blocks[at]):
                number -= count
                total += node.elements[at]
                at += 1
            node = node.children[at]
        for at in range(number):
            total += node.elements[at]
        return total

    def add(self, number: int, change: int) -> None:
        """Changes the length of a block."""
        node = self._root
        while len(node.children) > 0:
            at = 0
            while number >= (count := node.blocks[at]):
                number -= count
                at += 1
            node.elements[at] = node.elements[at] + change
            node = node.children[at]
        node.elements[number] = node.elements[number] + change

    def replace(self, start: int, stop: int, lengths: list[int]) -> None:
        """Replaces the blocks from `start` up to `stop` by blocks of these lengths."""
        root = self._root
        root.replace(start, stop - start, lengths)
        while len(root.elements) > WIDTH_MAX:
            children, root = root.pieces(), _Node([], [], [])
            root.adopt(0, 0, children)
        while len(root.children) == 1:
            root = root.children[0]
        self._root = root
