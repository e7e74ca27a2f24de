"""Workloads that move money between keys of any shards. Half of a transaction shows in the sums."""

from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from random import Random

from makobench.database import Database
from makobench.request import PREFIX, Request, command, multi, script_call
from makobench.workloads.base import Checks, Outcomes, option, total, zipf

TABLES = ("branch", "teller", "customer")
TRANSFER = "local a=redis.call('DECRBY',KEYS[1],ARGV[1]) redis.call('INCRBY',KEYS[2],ARGV[1]) return a"
AMOUNT = 5


def _sum(database: Database, table: str, rows: int) -> int:
    return total(database.read("checking", (command("", "GET", f"{PREFIX}{table}:{row}") for row in range(rows))))


@dataclass(frozen=True)
class Tpca:
    """TPC-A as in Mako's deptran: a MULTI block adds one amount to a branch, a teller and a customer."""

    keys: int = option(100_000, "rows in each of the three tables")
    zipf: float = option(0.0, "exponent of the key distribution; 0 is uniform", 0, 10)

    name = "tpca"
    scripts = ()
    is_repeatable = True

    def rows(self) -> Iterable[Request]:
        return (command("", "SET", f"{PREFIX}{table}:{row}", 0) for table in TABLES for row in range(self.keys))

    def requests(self, stream: int) -> Iterator[Request]:
        rng = Random(stream)
        row = zipf(rng, self.keys, self.zipf)
        while True:
            amount = rng.randint(0, 10_000)
            yield multi("deposit", *(("INCRBY", f"{PREFIX}{table}:{row()}", amount) for table in TABLES))

    def check(self, database: Database, outcomes: Outcomes) -> Checks:
        sums = {table: _sum(database, table, self.keys) for table in TABLES}
        return {"the three tables have equal sums": "" if len(set(sums.values())) == 1 else str(sums)}


@dataclass(frozen=True)
class Transfer:
    """A MULTI block moves an amount between two random accounts."""

    keys: int = option(100_000, "accounts")

    name = "transfer"
    is_repeatable = True

    @property
    def scripts(self) -> tuple[str, ...]:
        return ()

    def rows(self) -> Iterable[Request]:
        return ()

    def requests(self, stream: int) -> Iterator[Request]:
        rng = Random(stream)
        while True:
            yield self._transfer(f"{PREFIX}a:{rng.randrange(self.keys)}", f"{PREFIX}a:{rng.randrange(self.keys)}")

    def _transfer(self, payer: str, payee: str) -> Request:
        return multi("transfer", ("DECRBY", payer, AMOUNT), ("INCRBY", payee, AMOUNT))

    def check(self, database: Database, outcomes: Outcomes) -> Checks:
        found = _sum(database, "a", self.keys)
        return {"the balances add up to 0": f"they add up to {found}" if found else ""}


@dataclass(frozen=True)
class Script(Transfer):
    """A Lua script moves an amount between two random accounts."""

    name = "script"

    @property
    def scripts(self) -> tuple[str, ...]:
        return (TRANSFER,)

    def _transfer(self, payer: str, payee: str) -> Request:
        return script_call("transfer", TRANSFER, (payer, payee), (AMOUNT,))
