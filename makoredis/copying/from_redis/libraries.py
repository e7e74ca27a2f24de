"""Tracks a source's function libraries, so that its writes reach no other library of the target."""

from makoredis.client.wire import Failed, shown
from makoredis.copying.from_redis.export import libraries_of
from makoredis.copying.from_redis.rdb_import import library_name
from makoredis.copying.loader.target import Target
from makoredis.data.rdb.payload import restore_libraries
from makoredis.data.rdb_io.errors import BadFormat
from resp.parser import Request

_REMEDY = "give all sources the same version of it"


class SourceLibraries:
    """These are the libraries that the source has after the writes so far."""

    def __init__(self, codes: list[bytes]) -> None:
        self._codes = {library_name(code): code for code in codes}

    def one_by_one(self, write: Request) -> list[Request]:
        """Returns a FUNCTION command as deletions and loads of single libraries. Raises: ValueError, IndexError."""
        action = write[1].upper()
        if action == b"LOAD":
            self._codes[library_name(write[-1])] = write[-1]
        elif action == b"DELETE":
            self._codes.pop(write[2], None)
        if action not in (b"FLUSH", b"RESTORE"):
            return [write]
        try:
            new = {library_name(code): code for code in restore_libraries(write[2])} if action == b"RESTORE" else {}
        except BadFormat as error:
            raise ValueError(error) from None
        flushes = b"FLUSH" in (action, *map(bytes.upper, write[3:]))
        # Replaced libraries go first, because a function may have moved from one of them to another.
        deletions = [[b"FUNCTION", b"DELETE", name] for name in self._codes if flushes or name in new]
        self._codes = new if flushes else self._codes | new
        return deletions + [[b"FUNCTION", b"LOAD", code] for code in new.values()]

    def codes(self) -> dict[bytes, bytes]:
        return dict(self._codes)

    def names(self) -> set[bytes]:
        return set(self._codes)

    def check_new(self, target: Target, earlier: set[bytes]) -> None:
        """Raises Failed if a library without an earlier name would replace another source's. Raises: Refused."""
        if (new := self.names() - earlier) and target.look(b"FUNCTION", b"LIST") is not None:
            for code in libraries_of(target.wire()):
                if (name := library_name(code)) in new and code != self._codes[name]:
                    raise Failed(f"the target has another function library {shown(name)}; {_REMEDY}")

    def check(self, target: Target) -> None:
        """Raises Failed if another source has deleted or replaced one of them. Raises: Refused."""
        if self._codes and target.look(b"FUNCTION", b"LIST") is not None:
            present = set(libraries_of(target.wire()))
            if lost := [name for name, code in self._codes.items() if code not in present]:
                raise Failed(f"the function library {shown(lost[0])} is missing or different on the target; {_REMEDY}")
