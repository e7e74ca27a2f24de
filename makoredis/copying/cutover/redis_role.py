"""The commands that change the role of a Redis, in either direction of a cut-over."""

from contextlib import suppress

from makoredis.client.wire import Address, Failed, Refused, Words, plain
from makoredis.copying.cutover.steps import ask

DEMOTE: Words = (b"REPLICAOF", b"127.0.0.1", b"0")
"""A replica of nothing keeps its data, and refuses writes."""
PROMOTE: Words = (b"REPLICAOF", b"NO", b"ONE")


def rehearse(redis: Address, commands: list[Words]) -> None:
    """Checks the names of commands and the right to them, by queueing them. Raises: Refused."""
    ask(redis, [(b"MULTI",), (b"DISCARD",)])
    ask(redis, [(b"MULTI",), *commands, (b"DISCARD",)])


def setting(redis: Address, name: str) -> str | None:
    """Returns None if the Redis lacks a parameter, or does not show it to this user."""
    with suppress(Refused, IndexError):
        return str(plain(ask(redis, [(b"CONFIG", b"GET", name.encode())]))[0][1])
    return None


def takes_writes_as_replica(redis: Address) -> Failed:
    """Returns the error for a Redis whose demotion would not stop its clients."""
    return Failed(f"{redis.place} would take writes as a replica; run `CONFIG SET replica-read-only yes` there")


def save_role(redis: Address) -> str:
    """Writes the present role to the Redis's file, as a Sentinel does. Returns why that has failed, or nothing."""
    try:
        ask(redis, [(b"CONFIG", b"REWRITE")])
    except Refused as error:
        return f"CONFIG REWRITE: {error}"
    return ""
