"""The base of the effects whose bodies are compiled (`bodies`)."""

from collections.abc import Callable
from functools import partial
from types import MethodType
from typing import Any, TypeVar

from makoredis.base.record import Wire
from makoredis.data.effects.base import Undo
from makoredis.data.keyspace import Keyspace

_Body = TypeVar("_Body", bound=Callable[[Any, Keyspace], Undo])


class CoreEffect(Wire):
    """An effect on one of Redis's own types."""

    def apply(self, space: Keyspace) -> Undo:
        raise TypeError(f"{type(self).__name__} has no body")


def applies(kind: type[CoreEffect]) -> Callable[[_Body], _Body]:
    """Makes a function the `apply` of an effect. A compiled function is no method, hence the property."""

    def bind(body: _Body) -> _Body:
        setattr(kind, "apply", property(partial(MethodType, body)))  # noqa: B010 - the checker forbids the assignment
        return body

    return bind
