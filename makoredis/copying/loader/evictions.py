"""Notices that a node of the target has evicted keys, which the copy then lacks."""

from contextlib import suppress

from makoredis.client.cluster import LIST_SECONDS, member_addresses
from makoredis.client.info import info_fields, info_of
from makoredis.client.wire import Failed, Refused
from makoredis.copying.loader.target import Target


class Evictions:
    """Each node counts its own evictions. Methods raise Refused."""

    def __init__(self, target: Target) -> None:
        self._target = target
        self._before = self._of_members() | self._of_connected()
        """These are the first counts, by the `run_id` of a node's process."""

    def check(self, *, everywhere: bool) -> None:
        """Raises Failed if the connected node has evicted keys, or with `everywhere` any node that responds."""
        lost = 0
        for process, count in (self._of_connected() | (self._of_members() if everywhere else {})).items():
            before = self._before.get(process, 0)
            lost += count - before if count >= before else count  # CONFIG RESETSTAT has come between
        if lost:
            raise Failed(f"{self._target.address.place} evicted {lost:,} keys during the copy; raise its maxmemory")

    def _of_connected(self) -> dict[str, int]:
        if counts := _count_in(info_fields(self._target.ask(b"INFO", b"server", b"stats"))):
            return counts
        raise Refused(f"LOADING {self._target.address.place} is loading its data; run this again when it is ready")

    def _of_members(self) -> dict[str, int]:
        counts: dict[str, int] = {}
        with suppress(Refused):
            members = member_addresses(self._target.address)
            for address in members if len(members) > 1 else ():  # a lone node may announce `localhost`
                with suppress(Refused):
                    counts |= _count_in(info_of(address, LIST_SECONDS))
        return counts


def _count_in(info: dict[str, str]) -> dict[str, int]:
    return {info["run_id"]: int(info["evicted_keys"])} if "evicted_keys" in info else {}
