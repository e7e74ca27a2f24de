"""The parts of a `slot_migration` that all requests pass: the reply for moved keys, and the choice of a program."""

from collections.abc import Callable, Iterable

from makoredis.base.record import wire_decoder, wire_encode
from makoredis.data.access import Access
from makoredis.data.slot_table import Run
from makoredis.txn.shard.slot_migration import HANDOVER, Program, perform

_MOVED = b"\xc1"
"""Begins results that say that keys are elsewhere: no MessagePack and no JSON begins like this."""
_decode_runs: Callable[[bytes], list[Run]] = wire_decoder(list[tuple[int, int, int]])


def moved(runs: Iterable[Run]) -> bytes:
    """The results of a request whose keys are elsewhere."""
    return _MOVED + wire_encode(sorted(set(runs)))


def is_moved(results: bytes) -> bool:
    """Whether a request was not executed, because its keys are elsewhere."""
    return results[:1] == _MOVED


def decode_moved(results: bytes) -> list[Run]:
    """Where they are."""
    return _decode_runs(results[1:])


def with_handovers(program: Program) -> Program:
    """A program that does the operations of a migration beside its own."""

    def run(access: Access, operation: bytes) -> bytes:
        if operation[:1] == HANDOVER:
            return perform(access, operation)
        return program(access, operation)

    return run
