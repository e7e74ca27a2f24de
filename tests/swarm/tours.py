"""A tour sends every line of a plan's sections at a rest, on a few keys that have data.

A storm keeps a narrow focus, so it leaves most lines out, and seldom finds all keys of a command in use.
A real redis-server judges the handlers meanwhile, and the plan's copies and slot moves meet values of every kind.
"""

import re
from random import Random
from typing import Any

from tests.swarm.clients import Client
from tests.swarm.commands import SECTIONS, TYPES, names_in
from tests.swarm.connection import try_to_ask
from tests.swarm.referee import refereed

PER_KEY = {
    "streams": [
        "XREADGROUP GROUP g|h c|d COUNT,<count>| STREAMS <stream> <stream> >|0|<id> >|0",
        "XREADGROUP GROUP g|h c|d NOACK|| STREAMS <stream> <stream> <stream> >|0 >|0 >|0|<id>",
        "XREAD STREAMS <stream> <stream> <stream> 0|$|<id> 0|$|<id> 0|$|<id>",
    ],
    "sorted-sets": ["ZUNION|ZINTER 3 <zset> <set>|<zset> <zset> WEIGHTS 1|0|-1 2|0 3|-1 WITHSCORES"],
    "json": ["JSON.MSET <json> $.s|$.n|$.o.x <scalar> <json> $.s|$.n|$.o.x <scalar>"],
    "sketches": ["CMS.MERGE <sketch> 2 <sketch> <sketch> WEIGHTS 1|2 0|3"],
}
"""These lines have an argument for each key. Only tours send them."""
OF_DATABASES = ("flushes", "swaps")
BESIDE = ("backup", "export", "reshard", "add-shard")
"""Those of these events that the plan has run beside some sections."""
FILLS, DEADLINES, REPEATS_WITH_SEVERAL_KEYS, ROUNDS = 8, 3, 5, 12
_KEY = re.compile(f"<(?:key|{TYPES.replace(' ', '|')})>")


class Tour:
    def __init__(self, run: Any, rng: Random) -> None:
        self.run, self.rng = run, rng
        self.client = Client(run, run.clients, f"of a tour {rng.random()}")
        self.client.family, self.commands = run.clients.take_family(), self.client.commands

    def play(self) -> None:
        """It ends when a reply is lost, or the seed's budget is spent."""
        plan, rng = self.run.plan, self.rng
        sections = [name for name in SECTIONS if name in plan and name not in OF_DATABASES]
        if plan.has(*OF_DATABASES):
            self._change_databases()
        sections, tasks = rng.sample(sections, len(sections)), []
        due = {rng.choice(sections[len(sections) // 2 :]): name for name in BESIDE if name in plan and sections}
        with refereed(self.run.history):
            for section in sections:
                if section in due:
                    tasks.append(self.run.driver.spawn(self.run.play_event, due[section], plan.rng(section)))
                self._visit(section)
        for task in tasks:
            task.get()
        self.client.disconnect()

    def _is_on(self) -> bool:
        return not (self.run.clients.unsettled or self.run.driver.is_over_budget())

    def _send(self, db: int, line: str) -> None:
        """Sends a line, whose keys differ if they can."""
        if self._is_on():
            tries = (self.commands.expand(line, self.client.family) for _ in range(4))
            self.client.send_alone(db, [max(tries, key=lambda words: len({*words}) - len(words))])

    def _visit(self, section: str) -> None:
        rng, db = self.rng, self.rng.choice(self.commands.databases)
        creators, lines = self.commands.focus_on_few_keys(section)
        for line in creators:
            for _ in range(FILLS if lines else 0):
                self._send(db, line)
        for _ in range(DEADLINES if lines else 0):
            self._send(db, "PEXPIREAT <key> <at-ms>")
        lines = [line for line in lines + PER_KEY.get(section, []) for _ in range(_repeats(line))]
        for line in rng.sample(lines, len(lines)):
            self._send(db, line)
            if rng.random() < 0.4:
                self._send(db, rng.choice(creators))

    def _change_databases(self) -> None:
        """Has a few commands on whole databases, and writes, fall between two checkpoints of every node.

        The simulation loads each checkpoint as a restart would.
        """
        rng, databases = self.rng, self.commands.databases
        lines = [line for name in OF_DATABASES if name in self.run.plan for line in SECTIONS[name]]
        for _ in range(ROUNDS):
            creators, _ = self.commands.focus_on_few_keys(OF_DATABASES[0])
            for db in databases:
                self._send(db, creators[0])
            self._save()
            for line in rng.choices(lines, k=rng.choice((2, 3, 3))):
                self._send(db := rng.choice(databases), line)
                if rng.random() < 0.5:
                    self._send(db, creators[0])
            self._save()

    def _save(self) -> None:
        for node in self.run.nodes() if self._is_on() else ():
            try_to_ask(node, "SAVE")


def _repeats(line: str) -> int:
    return len(names_in(line)) + REPEATS_WITH_SEVERAL_KEYS * (len(_KEY.findall(line)) > 1)
