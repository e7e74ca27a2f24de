"""The base of the effects whose bodies are compiled (`bodies`)."""

from collections.abc import Callable
from ctypes import PYFUNCTYPE, py_object, pythonapi
from typing import Any, TypeVar

from makoredis.base.record import Wire
from makoredis.data.effects.base import Undo
from makoredis.data.keyspace import Keyspace

_Body = TypeVar("_Body", bound=Callable[[Any, Keyspace], Undo])
_as_method = PYFUNCTYPE(py_object, py_object)(("PyInstanceMethod_New", pythonapi))


class CoreEffect(Wire):
    """An effect on one of Redis's own types."""

    def apply(self, space: Keyspace) -> Undo:
        raise TypeError(f"{type(self).__name__} has no body")


def applies(kind: type[CoreEffect]) -> Callable[[_Body], _Body]:
    """Makes a function the `apply` of an effect. A compiled function does not bind itself as a method."""

    def bind(body: _Body) -> _Body:
        setattr(kind, "apply", _as_method(body))  # noqa: B010 - the checker forbids the assignment
        return body

    return bind
