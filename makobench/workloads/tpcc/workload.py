"""The mix of TPC-C's five transactions, and their inputs (clauses 2.4 to 2.8)."""

import time
from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from importlib.resources import files
from random import Random

from makobench.database import Database
from makobench.request import Request, script_call
from makobench.workloads.base import Checks, Outcomes, option
from makobench.workloads.tpcc import consistency
from makobench.workloads.tpcc.schema import DISTRICTS, Schema, last_name, non_uniform


def _source(*names: str) -> str:
    return "".join((files(__package__) / f"{name}.lua").read_text(encoding="utf-8") for name in names)


NEW_ORDER = _source("new_order")
PAYMENT = _source("customer", "payment")
ORDER_STATUS = _source("customer", "order_status")
DELIVERY = _source("delivery")
STOCK_LEVEL = _source("stock_level")


@dataclass(frozen=True)
class Tpcc:
    """TPC-C: 45 % New-Order, 43 % Payment, and 4 % each of Order-Status, Delivery and Stock-Level."""

    warehouses: int = option(3, "warehouses, each with a hash tag of its own", 1, 1024)
    scale: float = option(1.0, "share of the standard's 100,000 items and 3,000 customers per district", 0.001, 1)

    name = "tpcc"
    scripts = (NEW_ORDER, PAYMENT, ORDER_STATUS, DELIVERY, STOCK_LEVEL)
    is_repeatable = True

    @property
    def schema(self) -> Schema:
        return Schema(self.warehouses, round(100_000 * self.scale), round(3000 * self.scale))

    def rows(self) -> Iterable[Request]:
        return self.schema.rows()

    def requests(self, stream: int) -> Iterator[Request]:
        rng = Random(stream)
        inputs = _Inputs(self.schema, rng)
        kinds = (inputs.new_order, inputs.payment, inputs.order_status, inputs.delivery, inputs.stock_level)
        while True:
            [draw] = rng.choices(kinds, (45, 43, 4, 4, 4))
            yield draw(rng.randint(1, self.warehouses), rng.choice(DISTRICTS))

    def check(self, database: Database, outcomes: Outcomes) -> Checks:
        return consistency.check(self.schema, database, outcomes)


class _Inputs:
    """Draws a transaction for a home warehouse and district."""

    def __init__(self, schema: Schema, rng: Random) -> None:
        self.schema = schema
        self.rng = rng
        self.date = int(time.time())

    def new_order(self, warehouse: int, district: int) -> Request:
        rng, schema, prefix = self.rng, self.schema, self.schema.prefix(warehouse)
        customer = self._customer_number()
        tables = ("warehouse", f"district:{district}", f"customer:{district}:{customer}", f"new_orders:{district}")
        keys = [prefix + table for table in tables]
        arguments: list[str | int] = [prefix, warehouse, district, customer, self.date]
        items = [non_uniform(rng, 8191, schema.items, 7911, 1) for _ in range(rng.randint(5, 15))]
        is_rolled_back = rng.random() < 0.01
        if is_rolled_back:
            items[-1] = schema.items + 1
        for item in items:
            supplier = self._other(warehouse) if rng.random() < 0.01 else warehouse
            keys += (f"{prefix}item:{item}", f"{schema.prefix(supplier)}stock:{item}")
            arguments += (item, supplier, rng.randint(1, 10))
        return script_call("new_order_rolled_back" if is_rolled_back else "new_order", NEW_ORDER, keys, arguments)

    def payment(self, warehouse: int, district: int) -> Request:
        rng, prefix = self.rng, self.schema.prefix(warehouse)
        home = (self._other(warehouse), rng.choice(DISTRICTS)) if rng.random() < 0.15 else (warehouse, district)
        key, number = self._customer(*home)
        keys = (f"{prefix}warehouse", f"{prefix}district:{district}", f"{prefix}history:{district}", key)
        paid = (warehouse, district, rng.randint(100, 500_000), self.date)
        return script_call("payment", PAYMENT, keys, (self.schema.prefix(home[0]), *home, number, *paid))

    def order_status(self, warehouse: int, district: int) -> Request:
        key, number = self._customer(warehouse, district)
        return script_call("order_status", ORDER_STATUS, (key,), (self.schema.prefix(warehouse), district, number))

    def delivery(self, warehouse: int, district: int) -> Request:
        prefix = self.schema.prefix(warehouse)
        keys = [f"{prefix}new_orders:{each}" for each in DISTRICTS]
        return script_call("delivery", DELIVERY, keys, (prefix, self.rng.randint(1, 10), self.date))

    def stock_level(self, warehouse: int, district: int) -> Request:
        prefix = self.schema.prefix(warehouse)
        arguments = (prefix, district, self.rng.randint(10, 20))
        return script_call("stock_level", STOCK_LEVEL, (f"{prefix}district:{district}",), arguments)

    def _customer_number(self) -> int:
        return non_uniform(self.rng, 1023, self.schema.customers, 259, 1)

    def _customer(self, warehouse: int, district: int) -> tuple[str, str]:
        """The key to look a customer up by, and the customer's number, which is empty in a lookup by name."""
        prefix = self.schema.prefix(warehouse)
        if self.rng.random() < 0.6:
            return f"{prefix}name:{district}:{last_name(non_uniform(self.rng, 255, self.schema.last_names, 223))}", ""
        number = self._customer_number()
        return f"{prefix}customer:{district}:{number}", str(number)

    def _other(self, warehouse: int) -> int:
        """Another warehouse, if there is one."""
        count = self.schema.warehouses
        return (warehouse + self.rng.randrange(max(count - 1, 1))) % count + 1
