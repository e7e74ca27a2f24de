"""TPC-C's twelve consistency conditions (clause 3.3.2), one for the stock, and two for acknowledged writes.

Conditions 10 and 12 notice half of a remote Payment. None of the twelve looks at the stock, so half of a remote
New-Order needs a condition of its own. The standard's condition 11 holds only until the first Delivery; here it counts
the deliveries too.
"""

from collections import Counter
from collections.abc import Iterator
from itertools import product

from makobench.database import Database
from makobench.request import Request, command
from makobench.workloads.base import Checks, Outcomes
from makobench.workloads.tpcc.schema import DISTRICTS, Schema, initial_quantity

CONDITIONS = {
    "1": "a warehouse's total is the sum of its districts' totals",
    "2": "the next order number follows the last order and the last new order",
    "3": "the numbers of new orders have no gaps",
    "4": "a district's line counts add up to its order lines",
    "5": "an order has no carrier exactly if it is a new order",
    "6": "an order has as many lines as it says",
    "7": "a line has no delivery date exactly if its order has no carrier",
    "8": "a warehouse's total is the sum of its history",
    "9": "a district's total is the sum of its history",
    "10": "a customer's balance is the delivered amounts less the history",
    "11": "orders less new orders is the number of delivered orders",
    "12": "a customer's balance plus payments is the delivered amounts",
    "stock": "a stock row accounts for exactly the order lines that it supplied",
    "orders": "there is an order for every acknowledged New-Order, and no other",
    "payments": "there is a history row for every acknowledged Payment, and no other",
}
LOOK_AHEAD = 10
"""So many order numbers from the next one on are checked to be unused."""


def check(schema: Schema, database: Database, outcomes: Outcomes) -> Checks:
    audit = _Audit(schema, database)
    warehouses = range(1, schema.warehouses + 1)
    for warehouse in warehouses:
        audit.read_warehouse(warehouse)
    for warehouse in warehouses:
        audit.read_customers(warehouse)
        audit.read_stock(warehouse)
    audit.violations["orders"] = outcomes.violation("new_order", audit.new_orders)
    audit.violations["payments"] = outcomes.violation("payment", audit.payments)
    return {f"{name}: {text}": audit.violations.get(name, "") for name, text in CONDITIONS.items()}


class _Audit:
    """Adds up orders and history, then compares customers and stock with the sums. A missing column reads as 0."""

    def __init__(self, schema: Schema, database: Database) -> None:
        self.schema = schema
        self.database = database
        self.violations: dict[str, str] = {}
        self.new_orders = 0
        self.payments = 0
        self.delivered_orders: Counter[tuple[int, int]] = Counter()
        """Beyond the initial ones, by warehouse and district."""
        self.delivered: Counter[tuple[int, int, int]] = Counter()
        self.paid: Counter[tuple[int, int, int]] = Counter()
        """Amounts by warehouse, district and customer."""
        self.supplied: dict[tuple[int, int], list[int]] = {}
        """By warehouse and item: quantity, lines, remote lines."""

    def expect(self, condition: str, place: str, found: object, expected: object) -> None:
        if found != expected:
            self.violations.setdefault(condition, f"{place}: found {found}, expected {expected}")

    def columns(self, keys: list[str], *names: str) -> Iterator[list[int]]:
        for row in self.database.read("checking", (command("", "HMGET", key, *names) for key in keys)):
            yield [int(value or 0) for value in row]

    def read_warehouse(self, warehouse: int) -> None:
        prefix, place = self.schema.prefix(warehouse), f"warehouse {warehouse}"
        keys = [f"{prefix}warehouse", *(f"{prefix}district:{district}" for district in DISTRICTS)]
        (total, _), *districts = self.columns(keys, "ytd", "next_order")
        self.expect("1", place, total, sum(ytd for ytd, _ in districts))
        replies = self.database.read("checking", _district_reads(prefix, [number for _, number in districts]))
        history_total = 0
        for district, (ytd, next_order) in zip(DISTRICTS, districts):
            paid = self._add_history(next(replies))
            self.expect("9", f"{place}, district {district}", ytd, paid)
            history_total += paid
            self._add_orders(warehouse, district, next_order, replies)
        self.expect("8", place, total, history_total)

    def _add_history(self, rows: list[bytes]) -> int:
        self.payments += len(rows) - self.schema.customers
        total = 0
        for row in rows:
            warehouse, district, customer, amount = map(int, row.split()[:4])
            self.paid[warehouse, district, customer] += amount
            total += amount
        return total

    def _add_orders(self, warehouse: int, district: int, next_order: int, replies: Iterator[list[bytes]]) -> None:
        place = f"warehouse {warehouse}, district {district}"
        waiting = {int(order) for order in next(replies)}
        orders, last, lines_stated, lines_found = 0, 0, 0, 0
        for order in range(1, next_order + LOOK_AHEAD):
            row, lines = next(replies), next(replies)
            customer, carrier, count = (int(value or 0) for value in row)
            lines_stated, lines_found = lines_stated + count, lines_found + len(lines)
            here = f"{place}, order {order}"
            self.expect("5", here, bool(customer and not carrier), order in waiting)
            self.expect("6", here, len(lines), count)
            if customer:
                orders, last = orders + 1, order
            for line in lines:
                item, supplier, quantity, amount, date = map(int, line.split()[:5])
                self.expect("7", here, bool(date), bool(carrier))
                self.delivered[warehouse, district, customer] += amount if date else 0
                if order > self.schema.customers:
                    sums = self.supplied.setdefault((supplier, item), [0, 0, 0])
                    sums[:] = sums[0] + quantity, sums[1] + 1, sums[2] + (supplier != warehouse)
        self.expect("2", place, (last, max(waiting, default=last)), (next_order - 1, next_order - 1))
        self.expect("3", place, len(waiting), max(waiting) - min(waiting) + 1 if waiting else 0)
        self.expect("4", place, lines_found, lines_stated)
        self.new_orders += orders - self.schema.customers
        self.delivered_orders[warehouse, district] = orders - len(waiting) - self.schema.delivered

    def read_customers(self, warehouse: int) -> None:
        prefix = self.schema.prefix(warehouse)
        customers = list(product(DISTRICTS, range(1, self.schema.customers + 1)))
        keys = [f"{prefix}customer:{district}:{customer}" for district, customer in customers]
        counted: Counter[int] = Counter()
        rows = self.columns(keys, "balance", "ytd", "deliveries")
        for (district, customer), (balance, ytd, deliveries) in zip(customers, rows):
            place = f"warehouse {warehouse}, district {district}, customer {customer}"
            delivered = self.delivered[warehouse, district, customer]
            self.expect("10", place, balance, delivered - self.paid[warehouse, district, customer])
            self.expect("12", place, balance + ytd, delivered)
            counted[district] += deliveries
        for district in DISTRICTS:
            place = f"warehouse {warehouse}, district {district}"
            self.expect("11", place, self.delivered_orders[warehouse, district], counted[district])

    def read_stock(self, warehouse: int) -> None:
        keys = [f"{self.schema.prefix(warehouse)}stock:{item}" for item in range(1, self.schema.items + 1)]
        for item, row in enumerate(self.columns(keys, "quantity", "ytd", "orders", "remote_orders"), 1):
            sums = self.supplied.get((warehouse, item), [0, 0, 0])
            left = 10 + (initial_quantity(warehouse, item) - 10 - sums[0]) % 91
            self.expect("stock", f"warehouse {warehouse}, item {item}", row, [left, *sums])


def _district_reads(prefix: str, next_orders: list[int]) -> Iterator[Request]:
    """For each district: its history, its new orders, then each order and its lines."""
    for district, next_order in zip(DISTRICTS, next_orders):
        yield command("", "LRANGE", f"{prefix}history:{district}", 0, -1)
        yield command("", "ZRANGE", f"{prefix}new_orders:{district}", 0, -1)
        for order in range(1, next_order + LOOK_AHEAD):
            yield command("", "HMGET", f"{prefix}order:{district}:{order}", "customer", "carrier", "lines")
            yield command("", "HVALS", f"{prefix}lines:{district}:{order}")
