"""A JSON document, as RedisJSON has them."""

from collections.abc import Iterator
from typing import TYPE_CHECKING, Final, Self
from weakref import WeakSet

from makoredis.data.frozen_json import FrozenJson
from makoredis.data.json_text import Json, encode, parse, tree_bytes
from makoredis.data.rdb_io.documents import read_cbor, read_nodes
from makoredis.data.values.module import ModuleValue

if TYPE_CHECKING:
    from makoredis.data.rdb_io.module import ModuleReader, ModuleWriter

TEXT_BYTES_PER_ELEMENT: Final = 100
"""So much text takes at most as long to read, write or search as an element of a collection."""
_OBJECT_BYTES, _ARRAY_BYTES, _OTHER_BYTES = 184, 56, 30
"""What an object, an array, and any other value take on average beside their text."""
_OWN_BYTES: Final = 32
"""The `Document` itself takes twice this, but the smallest ones would then count a fifth more than in 0.5.0."""
_VERSION_OF_NODES: Final = 0
_VERSION_OF_CBOR: Final = 4
_VERSION_WITH_INDEX: Final = 2
"""Behind the text there may be what an early RediSearch kept."""


class _Extras:
    """What few documents need. It shares one slot, so that a `Document` stays within 64 bytes."""

    __slots__ = ("orders", "restored", "views")

    def __init__(self) -> None:
        self.views: WeakSet[FrozenJson] = WeakSet()
        self.orders: dict[int, tuple[Json, list[str]]] = {}
        """The results of `Document.order_of`, by the object's id. The reference keeps that id from being reused."""
        self.restored: dict[int, tuple[Json, list[str], int]] = {}
        """The arguments of the last `Document.restore_order` for each object that is not yet in that order."""


class Document(ModuleValue):
    """A tree of dicts, lists and plain values. An object's order of members is that in which they came.

    Attributes:
        text_bytes: how long its text is. Effects keep it up to date.
        tree_bytes: the memory of its objects (`measure`). Effects keep it too.
    """

    __slots__ = ("_extras", "_root", "text_bytes", "tree_bytes")

    name = b"ReJSON-RL"
    version = 3

    def __init__(self, root: Json = None) -> None:
        self._root = root
        self.text_bytes, self.tree_bytes = measure(root)
        self._extras: _Extras | None = None

    @property
    def root(self) -> Json:
        """The whole value. Its first use after a rollback finishes `restore_order`."""
        if self._extras is not None and self._extras.restored:
            for members, names, count in self._extras.restored.values():
                backwards = {name: members[name] for name in reversed(names[:count]) if name in members}
                members.clear()
                members.update(reversed(backwards.items()))
            self._extras.restored.clear()
            if not self._extras.views:
                self._extras = None
        return self._root

    @root.setter
    def root(self, root: Json) -> None:
        self._root = root

    @property
    def unordered_root(self) -> Json:
        """The whole value for an undo, which does not need `restore_order` to be finished."""
        return self._root

    def __len__(self) -> int:
        return 1 + self.text_bytes // TEXT_BYTES_PER_ELEMENT

    def memory_bytes(self) -> int:
        return memory_bytes(self.root)

    def counted_bytes(self) -> int:
        return _OWN_BYTES + self.tree_bytes

    def save(self, writer: "ModuleWriter") -> None:
        writer.string(encode(self.root))

    def save_in_steps(self, writer: "ModuleWriter") -> Iterator[None]:
        view = FrozenJson(self.root)
        self._own_extras().views.add(view)
        return writer.string_in_steps(self.text_bytes, view.pieces())

    def will_change(self, container: Json) -> None:
        """Effects name each array or object before they change it."""
        for view in () if self._extras is None else self._extras.views:
            view.note(container)

    def _own_extras(self) -> _Extras:
        if self._extras is None:
            self._extras = _Extras()
        return self._extras

    # -- the order of an object, for rollbacks

    def order_of(self, members: dict[str, Json]) -> list[str]:
        """Returns an object's names in the order in which they were added, with some that were removed.

        A dict cannot tell a member's position without a scan. This list is built once and then only grows, so its
        length records the present order in constant time.
        """
        orders = self._own_extras().orders
        if id(members) not in orders:
            orders[id(members)] = members, list(members)
        return orders[id(members)][1]

    def restore_order(self, members: dict[str, Json], names: list[str], count: int) -> None:
        """Orders an object's members by their last places among the first `count` names.

        That is put off until `root` is used, so a rollback of many removals rebuilds the object only once.
        """
        self._own_extras().restored[id(members)] = members, names, count

    def note_added(self, members: dict[str, Json], name: str) -> None:
        if self._extras is not None and id(members) in self._extras.orders:
            self._extras.orders[id(members)][1].append(name)

    def note_removed(self, members: dict[str, Json], *, is_reordered: bool) -> None:
        """Drops an object's list of names if it is wrong now, or if a fifth of them are removed ones."""
        if self._extras is not None and id(members) in self._extras.orders:
            orders = self._extras.orders
            if is_reordered or 4 * len(orders[id(members)][1]) > 5 * len(members):
                del orders[id(members)]

    def forget_orders_in(self, value: Json) -> None:
        """Drops the lists of names of all objects in a value that has left the document."""
        if self._extras is not None and self._extras.orders and type(value) in (dict, list):
            self._extras.orders.pop(id(value), None)
            for child in value.values() if type(value) is dict else value:
                self.forget_orders_in(child)

    def forget_orders(self) -> None:
        if self._extras is not None:
            self._extras.orders.clear()

    @classmethod
    def load(cls, reader: "ModuleReader", version: int) -> Self:
        if version == _VERSION_OF_NODES:
            return cls(read_nodes(reader))
        if version not in (_VERSION_WITH_INDEX, cls.version, _VERSION_OF_CBOR):
            raise reader.reader.fail(f"a JSON document in form {version}")
        text = reader.string()
        if version == _VERSION_WITH_INDEX and reader.unsigned():
            reader.string()
            reader.string()
        try:
            return cls(read_cbor(text) if version == _VERSION_OF_CBOR else parse(text))
        except ValueError as error:
            raise reader.reader.fail(f"a JSON document that is none: {error}") from None


def measure(value: Json) -> tuple[int, int]:
    """The length of a value's text, and the memory of its objects."""
    return len(encode(value)), tree_bytes(value)


def memory_bytes(value: Json) -> int:
    """About how much memory a value takes, judged by its text."""
    text = encode(value)
    objects, arrays = text.count(b"{"), text.count(b"[")
    return len(text) + _OBJECT_BYTES * objects + _ARRAY_BYTES * arrays + _OTHER_BYTES * (1 + text.count(b","))
