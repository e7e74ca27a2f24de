"""Closes the gaps in the heap that a start leaves between the pages of a crowded slot.

A slot's rows are loaded behind all its blocks, and each one replaces a page by a copy of another size. In a small slot,
the next blocks fill the gaps. With one hash tag nothing follows, and the gaps keep 4 % of the pages' memory.
"""

from makoredis.data.resting.table import PageTable
from makoredis.data.slot_table import HASH_MAX

CROWDED_KEYS = 10_000


def close_gaps(table: PageTable) -> None:
    """Copies pages in the order of their addresses. Each freed one joins the gaps beside it, and takes the next."""
    for number in table.used_numbers():
        if table.size_of(number) >= CROWDED_KEYS:
            for _, low in sorted(_addresses(table, number)):
                table.replace_page(number, low, bytes(memoryview(table.page_at(number, low)[0])))


def _addresses(table: PageTable, number: int) -> list[tuple[int, int]]:
    """Returns the address and the lowest CRC-32 of each page of a slot."""
    found, high = [], -1
    while high < HASH_MAX:
        page, low, high = table.page_at(number, high + 1)
        found.append((id(page), low))
    return found
