"""Effects on sets."""

from makoredis.data.effects.declaring import CoreEffect


class SetAdd(CoreEffect, tag=40):
    """Adds members, none of which is there; creates the set."""

    db: int
    key: bytes
    members: list[bytes]


class SetRemove(CoreEffect, tag=41):
    """Removes members, all of which are there."""

    db: int
    key: bytes
    members: list[bytes]
