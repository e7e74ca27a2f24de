"""TPC-C's tables as keys, and their initial rows (clause 4.3). Money is in cents, rates are in hundredths of a percent.

All keys of a warehouse start with one hash tag. Behind it, for district D, customer C, order O and item I:

    warehouse, district:D, customer:D:C, order:D:O, stock:I    hashes, a field per column
    lines:D:O       hash: line number → "item supplier quantity amount delivery_date district_info"; date 0 is none
    new_orders:D    sorted set of the orders that are not delivered
    history:D       list of "customer_warehouse customer_district customer amount date data", paid at that district
    name:D:LAST     list of the customers with that last name, in the order of their first names
    item:I          string "price name data". Each warehouse has a copy of this read-only table.

The customer's field `last_order` stands in for the index of orders by customer.
"""

import time
from collections import defaultdict
from collections.abc import Iterator
from dataclasses import dataclass
from random import Random
from zlib import crc32

from makobench.request import Request, command, multi, partition_prefix

DISTRICTS = range(1, 11)
FIRST_PAYMENT = 1000
"""Every customer starts with one payment of this amount."""
_SYLLABLES = ("BAR", "OUGHT", "ABLE", "PRI", "PRES", "ESE", "ANTI", "CALLY", "ATION", "EING")


@dataclass(frozen=True)
class Schema:
    warehouses: int
    items: int
    customers: int
    """Per district, which starts with as many orders."""

    @property
    def last_names(self) -> int:
        """A third of the customers, as in the standard, so that a name has as many customers at any scale."""
        return min(1000, self.customers // 3)

    @property
    def delivered(self) -> int:
        """Orders per district that are delivered at the start."""
        return self.customers * 7 // 10

    def prefix(self, warehouse: int) -> str:
        return partition_prefix(warehouse - 1, self.warehouses)

    def rows(self) -> Iterator[Request]:
        for warehouse in range(1, self.warehouses + 1):
            rng, prefix = Random(warehouse), self.prefix(warehouse)
            paid = self.customers * FIRST_PAYMENT
            yield _row(f"{prefix}warehouse", **_site(rng), ytd=paid * len(DISTRICTS))
            yield from self._items_and_stock(rng, warehouse)
            for district in DISTRICTS:
                yield _row(f"{prefix}district:{district}", **_site(rng), ytd=paid, next_order=self.customers + 1)
                buyers = rng.sample(range(1, self.customers + 1), self.customers)
                yield from self._customers(rng, warehouse, district, buyers)
                yield from self._orders(rng, warehouse, district, buyers)

    def _items_and_stock(self, rng: Random, warehouse: int) -> Iterator[Request]:
        prefix, same_everywhere = self.prefix(warehouse), Random(0)
        for item in range(1, self.items + 1):
            row = f"{same_everywhere.randint(100, 10_000)} {_text(same_everywhere, 14, 24)} {_data(same_everywhere)}"
            yield command("", "SET", f"{prefix}item:{item}", row)
            yield _row(
                f"{prefix}stock:{item}",
                quantity=initial_quantity(warehouse, item),
                ytd=0,
                orders=0,
                remote_orders=0,
                data=_data(rng),
                **{f"info{district}": rng.randbytes(12).hex() for district in DISTRICTS},
            )

    def _customers(self, rng: Random, warehouse: int, district: int, buyers: list[int]) -> Iterator[Request]:
        prefix, now = self.prefix(warehouse), int(time.time())
        by_name: defaultdict[str, list[tuple[str, int]]] = defaultdict(list)
        history = []
        for order, customer in enumerate(buyers, 1):
            number = customer - 1 if customer <= self.last_names else non_uniform(rng, 255, self.last_names, 157)
            first, last = _text(rng, 8, 16), last_name(number)
            by_name[last].append((first, customer))
            history.append(f"{warehouse} {district} {customer} {FIRST_PAYMENT} {now} {_text(rng, 12, 24)}")
            yield _row(
                f"{prefix}customer:{district}:{customer}",
                name=f"{first} OE {last}",
                address=_text(rng, 57, 87),
                since=now,
                credit="BC" if rng.random() < 0.1 else "GC",
                credit_limit=5_000_000,
                discount=rng.randint(0, 5000),
                balance=-FIRST_PAYMENT,
                ytd=FIRST_PAYMENT,
                payments=1,
                deliveries=0,
                last_order=order,
                data=_text(rng, 300, 500),
            )
        yield _list(f"{prefix}history:{district}", history)
        for last, namesakes in by_name.items():
            yield _list(f"{prefix}name:{district}:{last}", [str(customer) for _, customer in sorted(namesakes)])

    def _orders(self, rng: Random, warehouse: int, district: int, buyers: list[int]) -> Iterator[Request]:
        prefix, now = self.prefix(warehouse), int(time.time())
        for order, customer in enumerate(buyers, 1):
            is_delivered, lines = order <= self.delivered, {}
            for number in range(1, rng.randint(5, 15) + 1):
                amount, date = (0, now) if is_delivered else (rng.randint(1, 999_999), 0)
                lines[str(number)] = f"{rng.randint(1, self.items)} {warehouse} 5 {amount} {date} {_text(rng, 24, 24)}"
            carrier = rng.randint(1, 10) if is_delivered else 0
            key = f"{prefix}order:{district}:{order}"
            yield _row(key, customer=customer, date=now, carrier=carrier, lines=len(lines), all_local=1)
            yield _row(f"{prefix}lines:{district}:{order}", **lines)
        waiting = range(self.delivered + 1, self.customers + 1)
        yield command("", "ZADD", f"{prefix}new_orders:{district}", *(order for order in waiting for _ in range(2)))


def non_uniform(rng: Random, mask: int, count: int, constant: int, low: int = 0) -> int:
    """NURand of clause 2.1.6: one of `count` numbers from `low` on."""
    return ((rng.randint(0, mask) | rng.randrange(low, low + count)) + constant) % count + low


def last_name(number: int) -> str:
    return "".join(_SYLLABLES[int(digit)] for digit in f"{number:03}")


def initial_quantity(warehouse: int, item: int) -> int:
    """From 10 to 100, and the same in every run, so that the check of the stock knows it."""
    return 10 + crc32(f"{warehouse} {item}".encode()) % 91


def _row(key: str, /, **columns: str | int) -> Request:
    return command("", "HSET", key, *(word for column in columns.items() for word in column))


def _list(key: str, elements: list[str]) -> Request:
    return multi("", ("DEL", key), ("RPUSH", key, *elements))


def _site(rng: Random) -> dict[str, str | int]:
    return {"name": _text(rng, 6, 10), "address": _text(rng, 41, 71), "tax": rng.randint(0, 2000)}


def _text(rng: Random, shortest: int, longest: int) -> str:
    return rng.randbytes(longest // 2 + 1).hex()[: rng.randint(shortest, longest)]


def _data(rng: Random) -> str:
    text = _text(rng, 26, 50)
    return f"{text[:9]}ORIGINAL{text[17:]}" if rng.random() < 0.1 else text
