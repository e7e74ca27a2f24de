"""A plan is the rows that one seed has drawn from the tables (Groce et al., "Swarm Testing", 2012).

Each row has its own random numbers, so leaving one out changes little else.
"""

import shutil
from random import Random

from tests.swarm.actions import ACTIONS
from tests.swarm.clients import HABITS
from tests.swarm.commands import SECTIONS, SHAPES, TYPED
from tests.swarm.copies import COPIES
from tests.swarm.faults import FAULTS
from tests.swarm.settings import FILE_KEYS, LIMITS, MUTABLE, SETTINGS

CORE = ("strings", "lists", "hashes", "sets", "sorted-sets", "streams")
EVENTS = ACTIONS | COPIES | FAULTS
CHANCES = {
    **{name: 0.35 if name in CORE else 0.2 if name in TYPED else 0.55 for name in SECTIONS},
    **SHAPES,
    **HABITS,
    **{name: chance for name, (chance, _) in SETTINGS.items()},
    **{name: event.chance for name, event in EVENTS.items()},
}
"""These are all rows."""


class Plan:
    def __init__(self, seed, driver, rows):
        self.seed, self.driver, self.rows = seed, driver, rows

    def __contains__(self, name):
        assert name in CHANCES, name
        return name in self.rows

    def __getitem__(self, name):
        return self.rows.get(name)

    def __str__(self):
        return ",".join(
            name if value is True else f"{name}={value}".replace(" ", "+") for name, value in self.rows.items()
        )

    def has(self, *names):
        return any(name in self for name in names)

    def rng(self, purpose):
        return Random(f"{self.seed} {purpose}")

    def without(self, names):
        """Returns a plan that lacks some rows, and those that are impossible then."""
        plan = Plan(self.seed, self.driver, {name: value for name, value in self.rows.items() if name not in names})
        removed = next((rows for _, rows in impossible(plan) if plan.has(*rows)), None)
        return plan if removed is None else plan.without(removed)

    def edited(self, edits):
        """Returns a plan with other values of some rows. None leaves a row out."""
        rows = {name: value for name, value in (self.rows | edits).items() if value is not None}
        return Plan(self.seed, self.driver, rows)

    def of_standby(self):
        """Returns the plan of a second cluster. It has this one's faults, and draws its own settings."""
        drawn = draw(f"{self.seed} standby", self.driver, unwanted="durability,maxmemory,workers,redis.conf").rows
        rows = {name: value for name, value in drawn.items() if name in ("nodes", *FILE_KEYS, *MUTABLE)}
        rows |= {name: value for name, value in self.rows.items() if name in (*FAULTS, *TYPED, "databases")}
        return Plan(self.seed, self.driver, rows).without(())


def draw(seed, driver, wanted="", unwanted="", *, is_exact=False):
    """Returns a seed's plan. `wanted` has rows such as `shards=3,kill`, and with `is_exact` no others are drawn."""
    rows = (
        {}
        if is_exact
        else {name: "" for name, chance in CHANCES.items() if Random(f"{seed} {name}?").random() < chance}
    )
    rows = {name: _value(seed, name) for name in rows}
    for name, has_value, text in (each.partition("=") for each in wanted.split(",") if each):
        rows[name] = _parsed(text) if has_value else _value(seed, name)
    if rows.keys().isdisjoint({*TYPED} - {*unwanted.split(",")}):
        rows[Random(f"{seed} type").choice([each for each in TYPED if each not in unwanted.split(",")])] = True
    return Plan(seed, driver, {name: rows[name] for name in CHANCES if name in rows}).without(unwanted.split(","))


def _value(seed, name):
    return Random(f"{seed} {name}=").choice(SETTINGS[name][1]) if name in SETTINGS else True


def _parsed(text):
    for kind in (int, float):
        try:
            return kind(text)
        except ValueError:
            continue
    return False if text == "False" else text.replace("+", " ")


def impossible(plan):
    """Yields a reason, and the rows that it rules out of this plan. That a combination fails is no reason."""
    nodes, is_volatile = plan["nodes"] or 1, plan["durability"] == "memory"
    rules = [
        (
            plan.driver == "sim",
            "It needs real processes, files or sockets.",
            """workers redis.conf tls masterauth damaged-disk stranger salvage alone grow sync migrate redis-replica
            write-buffer""",
        ),
        (
            plan.driver == "chaos",
            "It changes the program's memory.",
            " ".join([*LIMITS, "wrong-value", "slow-checkpoints", "slow-migrations"]),
        ),
        (plan.driver == "chaos", "A joined node would bypass the proxies; `grow` has none.", "join"),
        (not shutil.which("redis-server"), "It needs redis-server.", "redis-replica migrate"),
        (not shutil.which("openssl"), "It needs openssl.", "tls"),
        ("tls" in plan, "The certificates would expire.", "aging"),
        (nodes > 1, "It is for a standalone server.", "workers redis.conf salvage grow" + " durability" * is_volatile),
        (
            nodes == 1,
            "It needs peers.",
            """redirect witness observer zone consensus fast_path peer_delay_ms min-replicas-to-write partition
            slow-link broken-link stranger add join remove replace set recover alone replica-reads""",
        ),
        (nodes < 3, "Fewer than three nodes have none to spare.", "witness replication_factor"),
        (nodes - ("witness" in plan) < 3, "It needs two other copies.", "empty-disk damaged-disk wrong-value"),
        (nodes - ("witness" in plan) < 3 and "grow" not in plan, "It needs two other copies.", "repair"),
        (nodes == 1 and "grow" not in plan, "It needs peers.", "transfer drain"),
        ("witness" in plan, "A placement has no witnesses.", "replication_factor"),
        ("replication_factor" in plan, "No node may have all data.", "recover alone"),
        ("replication_factor" not in plan, "It needs a placement.", "dead_after_ms balancer death"),
        ("witness" in plan, "A witness cannot return empty, and needs both full replicas.", "recover remove replace"),
        ("archive" not in plan, "It needs an archive.", "full-backup"),
        ("standby" not in plan, "It needs a standby.", "standby-faults"),
        ("observer" not in plan, "It needs an observer.", "promote"),
        ("shards" not in plan, "It needs several shards.", "first_shards"),
        (
            "maxmemory" not in plan,
            "It needs a limit.",
            "maxmemory-policy maxmemory-samples maxmemory-eviction-tenacity",
        ),
        (str(plan["maxmemory-policy"]).startswith("allkeys"), "Its checker needs whole lists.", "crowd"),
        ("redis.conf" not in plan or "workers" in plan or is_volatile, "It needs a dump.rdb.", "dump-file"),
        ("old-release" not in plan, "It needs an older release.", "upgrade step-back finalize"),
        (
            all(name in plan for name in ("old-release", "workers", "redis.conf")),
            "The last release could make no copy then.",
            "backup export sync restore import archive changes redis-replica standby",
        ),
        (plan.driver == "chaos" and "old-release" in plan, "The last release revives flushed data.", "flushes"),
        (
            "old-release" in plan and "time-series" in plan and plan.has("shards", "workers", "add-shard"),
            "The last release's log lacks the order of a series and its compactions.",
            "changes standby standby-faults",
        ),
        (nodes == 1, "A standalone server raises its level when it starts.", "step-back finalize"),
        ("durability" in plan, "This durability may lose acknowledged writes then.", "power-cut"),
        (
            is_volatile,
            "Without a log, only a clean stop keeps data, and nothing can follow the server.",
            """kill full-disk shards workers add-shard remove-shard reshard archive changes redis-replica standby grow
            salvage""",
        ),
        ("workers" in plan, "Workers have their own shards and directories.", "shards salvage grow"),
        ("redis.conf" in plan, "A redis.conf has no such key.", "shards execution reads checkpoint_log_bytes"),
    ]
    return ((reason, rows.split()) for applies, reason, rows in rules if applies)
