"""Reads the fields of a server's INFO, from a Redis or a makoredis."""

from contextlib import closing

from makoredis.client.wire import Address, Wire

INFO_SECONDS = 30.0


def info_of(address: Address, timeout_seconds: float = INFO_SECONDS) -> dict[str, str]:
    """The fields of a server's INFO. Raises: Refused."""
    with closing(Wire(address, timeout_seconds)) as wire:
        return info_fields(wire.ask(b"INFO"))


def info_fields(text: object) -> dict[str, str]:
    """Returns the fields in a reply to INFO."""
    assert isinstance(text, bytes)
    fields = (line.partition(":") for line in text.decode(errors="replace").splitlines())
    return {name: value for name, _, value in fields}
