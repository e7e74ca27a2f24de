"""A plan is the rows that one seed has drawn from the tables (Groce et al., "Swarm Testing", 2012).

Each row has its own random numbers, so leaving one out changes little else.
"""

import shutil
from itertools import combinations
from random import Random

from tests.swarm.actions import ACTIONS
from tests.swarm.clients import HABITS
from tests.swarm.commands import SECTIONS, SHAPES, TYPED
from tests.swarm.copies import COPIES
from tests.swarm.crowd import MANNERS
from tests.swarm.events import When
from tests.swarm.faults import FAULTS
from tests.swarm.forced import FORCED
from tests.swarm.logins import LOGINS
from tests.swarm.placement import PLACEMENT
from tests.swarm.recovery import RECOVERY
from tests.swarm.settings import FILE_KEYS, LIMITS, MUTABLE, SETTINGS

CORE = ("strings", "lists", "hashes", "sets", "sorted-sets", "streams")
EVENTS = ACTIONS | COPIES | FAULTS | LOGINS | PLACEMENT | RECOVERY
CHANCES = {
    **{name: 0.35 if name in CORE else 0.2 if name in TYPED else 0.55 for name in SECTIONS},
    **SHAPES,
    **HABITS,
    **MANNERS,
    **dict.fromkeys(FORCED, 0.15),
    **{name: chance for name, (chance, _) in SETTINGS.items()},
    **{name: event.chance for name, event in EVENTS.items()},
}
"""These are all rows."""
CHASE_CHANCES = {
    **CHANCES,
    **{name: event.chance * (0.1 if event.when is When.REST else 0.3) for name, event in EVENTS.items()},
    **dict.fromkeys(("long-values", "large-collections", "maxmemory", "old-release", "aging", "observer"), 0.06),
    **dict.fromkeys(("lost-tail", "pause", "partition", "transfer", "kill", "backup", "upgrade", "finalize"), 0.5),
    **{"nodes": 1, "shards": 0.8, "crowd": 0.85, "isolate": 0.8, "skew": 0.25, "reshard": 0.25, "stop": 0.2},
    **{"pause-in-turn": 0.4, "power-cut": 0.45, "slow-disk": 0.25},
}
"""A plan with the row `chase` has these chances, which favour failovers and avoid what is costly."""
CONDITIONS = [
    "chase",
    "witness",
    "durability",
    "old-release",
    "workers",
    "maxmemory-policy",
    "tls",
    "time-series",
    "add-shard",
    "shards",
    "replication_factor",
    "dead_after_ms",
    "set",
    "observer",
    "archive",
    "standby",
    "maxmemory",
    "log_keep_bytes",
    "redis.conf",
    "crowd",
    "nodes",
    "listeners",
    "logins",
]
"""These rows decide whether others are possible."""


class Impossible(ValueError):
    """No plan has all rows that were asked for."""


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
        drawn = draw(f"{self.seed} standby", self.driver, unwanted="chase,durability,maxmemory,workers,redis.conf").rows
        rows = {name: value for name, value in drawn.items() if name in ("nodes", *FILE_KEYS, *MUTABLE)}
        rows |= {name: value for name, value in self.rows.items() if name in (*FAULTS, *TYPED, "databases", "logins")}
        return Plan(self.seed, self.driver, rows).without(())


def draw(seed, driver, wanted="", unwanted="", *, is_exact=False):
    """Returns a seed's plan. `wanted` has rows such as `shards=3,kill`, and with `is_exact` no others are drawn.

    Raises: Impossible.
    """
    asked = asked_for(seed, wanted) | dict.fromkeys(unwanted.split(","))
    wanted = {name: value for name, value in asked.items() if value is not None}
    unwanted = asked.keys() - wanted.keys()

    def is_drawn(name, chances):
        return not is_exact and name not in unwanted and Random(f"{seed} {name}?").random() < chances[name]

    is_chase = "chase" in wanted or (driver == "sim" and is_drawn("chase", CHANCES))
    rows = {name: _value(seed, name) for name in CHANCES if is_drawn(name, CHASE_CHANCES if is_chase else CHANCES)}
    free = [] if is_exact else [name for name in CONDITIONS if name not in (*wanted, *unwanted)]
    rows = _make_room(Plan(seed, driver, rows | wanted), wanted, free).rows
    if rows.keys().isdisjoint(TYPED):
        rows[Random(f"{seed} type").choice([each for each in TYPED if each not in (*unwanted, "time-series")])] = True
    return Plan(seed, driver, {name: rows[name] for name in CHANCES if name in rows})


def asked_for(seed, text):
    """Returns the values of some rows. `-name` excludes a row, the seed chooses in `nodes=3|5`, and the last one wins.

    An excluded row has the value None, and so has an empty choice.
    """
    rows = {}
    for name, has_value, values in (each.partition("=") for each in text.split(",") if each):
        if name.startswith("-"):
            rows[name[1:]] = None
        elif "|" in values:
            rows[name] = _parsed(choice) if (choice := Random(f"{seed} {name}|").choice(values.split("|"))) else None
        else:
            rows[name] = _parsed(values) if has_value else _value(seed, name)
    return rows


def _make_room(plan, wanted, free):
    """Returns a possible plan with all wanted rows. For that it adds or removes as few of the free rows as it can."""

    def lost(plan):
        return wanted.keys() - plan.without(()).rows.keys()

    while missing := lost(plan):
        edits = [("nodes", 3)] * ("nodes" in free)
        edits += [(name, None if name in plan else _value(plan.seed, name)) for name in free]
        edits += [("durability", "interval")] * ("durability" in free)
        others = (plan.edited(dict(some)) for size in (1, 2, 3) for some in combinations(edits, size))
        if (better := next((each for each in others if lost(each) < missing), None)) is None:
            name = min(missing)
            reasons = [why for each in (plan, plan.without(())) for why, rows in impossible(each) if name in rows]
            raise Impossible(" ".join([f"The row {name} is impossible here.", *reasons[:1]]))
        plan = better
    return plan.without(())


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
            """workers redis.conf tls masterauth damaged-disk salvage alone grow sync migrate redis-replica
            write-buffer""",
        ),
        (
            plan.driver == "chaos",
            "It changes the program's memory.",
            " ".join([*LIMITS, *FORCED, "wrong-value", "slow-checkpoints", "slow-migrations", "small-sizes"]),
        ),
        (
            plan.driver == "chaos",
            "It looks into the program's memory.",
            "chase pause-in-turn late-step-back late-writes every-checkpoint repeats tour logins",
        ),
        (plan.driver == "chaos", "It needs simulated sockets.", "slow-sockets narrow-link"),
        (plan.driver == "chaos", "The referee's version of Redis decides which arguments are wrong.", "documented"),
        ("tls" in plan, "A TLS socket cannot shut down one side.", "half-close"),
        (plan.driver == "chaos", "A joined node would bypass the proxies; `grow` has none.", "join"),
        (not shutil.which("redis-server"), "It needs redis-server.", "redis-replica migrate"),
        (not shutil.which("openssl"), "It needs openssl.", "tls"),
        ("tls" in plan, "The certificates would expire.", "aging"),
        (nodes > 1, "It is for a standalone server.", "workers redis.conf salvage grow" + " durability" * is_volatile),
        (
            nodes == 1,
            "It needs peers.",
            """redirect witness observer zone consensus fast_path peer_delay_ms min-replicas-to-write partition
            slow-link broken-link stranger add join remove readmit replace set recover alone replica-reads isolate
            lost-tail chase crowd-waits narrow-link lost-entries late-writes""",
        ),
        (
            plan.driver != "sim" or nodes < 3 or "witness" in plan,
            "It needs three simulated voters with data.",
            " ".join(RECOVERY),
        ),
        (
            nodes < 3,
            "Fewer than three nodes have none to spare.",
            "witness replication_factor abandoned-pops",
        ),
        (nodes - ("witness" in plan) < 3, "It needs two other copies.", "empty-disk damaged-disk wrong-value"),
        (nodes - ("witness" in plan) < 3 and "grow" not in plan, "It needs two other copies.", "repair"),
        (nodes == 1 and "grow" not in plan, "It needs peers.", "transfer drain"),
        ("witness" in plan, "A placement has no witnesses.", "replication_factor"),
        ("replication_factor" in plan, "No node may have all data.", "recover alone"),
        ("replication_factor" not in plan, "It needs a placement.", "dead_after_ms balancer death"),
        ("witness" in plan, "A witness cannot return empty, and needs both full replicas.", "recover remove replace"),
        ("witness" in plan, "A witness needs both full replicas.", "readmit"),
        ("replication_factor" not in plan or plan.driver != "sim", "It needs a simulated planner.", "move-replica"),
        ("dead_after_ms" not in plan or plan.driver != "sim", "It needs a simulated planner.", "unattended-death"),
        ("set" in plan, "The action `set` may restore the default of `dead_after_ms`.", "unattended-death"),
        (nodes == 1 or plan.driver != "sim", "It needs simulated peers.", "lone-notifier"),
        ("old-release" in plan, "Below feature level 11, each node follows its own files.", "logins"),
        ("durability" in plan, "This durability may lose an acknowledged change.", "logins"),
        ("logins" in plan, "A founding refuses files that differ.", "lone-notifier"),
        ("logins" not in plan, "It needs a protected cluster.", " ".join(LOGINS)),
        ("archive" not in plan, "It needs an archive.", "full-backup"),
        ("standby" not in plan, "It needs a standby.", "standby-faults"),
        ("witness" not in plan, "It needs a witness.", "remove-witness"),
        ("observer" not in plan, "It needs an observer.", "promote"),
        ("shards" not in plan, "It needs several shards.", "first_shards"),
        (
            "maxmemory" not in plan,
            "It needs a limit.",
            "maxmemory-policy maxmemory-samples maxmemory-eviction-tenacity",
        ),
        (
            str(plan["maxmemory-policy"]).startswith("allkeys"),
            "Its checker needs all of its keys.",
            "crowd queues subscribers leases census",
        ),
        (not plan.has("shards", "workers", "add-shard"), "It needs several shards.", "busy-key late-writes"),
        ("log_keep_bytes" not in plan, "A log may grow until it has the bytes that are kept.", "repeats"),
        (plan.has("listeners", "standby"), "Its storms follow the last check of listeners and standbys.", "repeats"),
        ("crowd" not in plan, "It needs the crowd.", " ".join(MANNERS)),
        ("chase" in plan, "A chase has one storm, and only short faults.", "long-faults repeats"),
        ("redis.conf" not in plan or "workers" in plan or is_volatile, "It needs a dump.rdb.", "dump-file"),
        ("old-release" not in plan, "It needs an older release.", "upgrade step-back finalize late-step-back"),
        (plan.driver == "chaos" and "alone" in plan, "A survivor admits new nodes only by --join.", "add replace"),
        (nodes == 1, "A standalone server raises its level when it starts.", "step-back finalize late-step-back"),
        ("durability" in plan, "This durability may lose acknowledged writes then, as `blackout` allows.", "power-cut"),
        (plan["durability"] != "interval", "It needs `durability: interval`.", "blackout"),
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
