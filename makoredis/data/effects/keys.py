"""Effects on a key of any type."""

from makoredis.data.effects.declaring import CoreEffect


class Delete(CoreEffect, tag=1):
    """Removes a key, whatever it holds."""

    db: int
    key: bytes


class SetDeadline(CoreEffect, tag=2):
    """Sets when a key expires, in milliseconds since the Unix epoch; 0 clears it."""

    db: int
    key: bytes
    deadline_ms: int


class PutValue(CoreEffect, tag=3):
    """Replaces a key's value by a whole new one (RESTORE, COPY, RENAME, …STORE). Deadline 0 = none."""

    db: int
    key: bytes
    encoded: bytes
    """As a function of `makoredis.data.encoding` gives it."""
    deadline_ms: int = 0
    use: tuple[int, int] | None = None
    """The time and the LFU counter of the key's last use, if a coordinator has set one; from feature level 6 on."""


class MoveValue(CoreEffect, tag=4):
    """Gives a key the value and the deadline of another key of the same shard, without a copy (RENAME, MOVE).

    The next effect is the source's `Delete`. See `makoredis.data.moves` for what checkpoints have to do.

    With `is_copy` both keys share the pages of a list or stream, and the next effect is the source's `SetDeadline`:
    the source has to count as written, so that no later write of it is applied first.
    """

    db: int
    key: bytes
    source_db: int
    source: bytes
    is_copy: bool = False
