"""Checks that simulated nodes finish all that a run has begun. A restart would hide most of what is left over.

With the row `repeats`, one storm runs again and again, and nothing that a node holds may keep growing.
"""

import gc
from array import array
from collections import Counter, deque
from itertools import pairwise
from math import inf
from types import FrameType, FunctionType, ModuleType
from typing import Any

from makoredis.cluster.checkpoints.snapshots.receiver import RECEIVING_FILE
from makoredis.cluster.topology.members import notes_of
from makoredis.storage.layout import key_shard, log_key
from makoredis.txn.replica.dedup_table import RequestTable
from tests.swarm.connection import ask
from tests.swarm.faults import HOUR_MS

STORMS = 2
"""This many storms lie between two counts."""
MOVE_SECONDS = 5
QUIET_SECONDS = 65
"""This outlasts what a node remembers for a time, such as the replies of its clients' requests."""
BOUNDED = {
    "Homes._counts": "homes.WINDOW_KEYS",
    **dict.fromkeys(("Refusals.ended", "Refusals._started"), "undecided.REFUSED_MAX"),
    **dict.fromkeys(("Knowledge.closed", "Replica.facts", "Watermark.closed"), "tracker.FACTS_MAX"),
    "Proposals._logged": "tracker.FACTS_MAX",
    **dict.fromkeys(("GoneSessions._by_incarnation", "ClosedSessions._closed"), "sessions.INCARNATIONS_MAX"),
    **dict.fromkeys(("ScriptCache._by_sha", "ScriptCache._by_body", "ScriptCache._evaluated"), "scripts.EVALUATED_MAX"),
    "DefinitionTimes._changes": "definition_times.CHANGES_MAX",
    **dict.fromkeys(("Coordinator._free_sessions", "RequestTable.sessions"), "window.IN_FLIGHT_MAX"),
    "RequestTable.latest": "window.IN_FLIGHT_MAX",
    "SameLibraries._done": "libraries.SAME_SECONDS",
    "Checkpoint.blob": "replica.COMMITTED_KEEP_US",
    "ColdValues._probation": "cold_values.PROBATION_SHARE",
    "Freshness._floors": "the number of nodes",
    "Stats.errors": "counters.ERROR_CODES_MAX",
    **dict.fromkeys(("AclLog.entries", "LogEntry.client"), "acllog-max-len"),
    "HybridClock._placed": "clock.PLACED_MAX",
}
"""These containers fill up to a limit that the storms do not reach. Each has the name of its limit."""
KEPT_LOG = ("Log.entries", "Log", "Entry.payload")
"""These vary with the sizes of the last entries, so they are counted in larger units. A compiled `Log` hides the name
of its one container."""
PACKED_BYTES_MIN = 64
"""A string can be a packed collection. It counts as one element for so many bytes."""
_CONTAINERS = (list, dict, set, deque, bytearray, array)


def await_no_remains(run: Any) -> None:
    def is_settled() -> bool:
        run.await_calm()
        nodes = [each for each in run.nodes() if each.is_up]
        run.last_refusal = left = {each.id: found for each in nodes if (found := _remains(each, nodes))}
        return not left

    before = None
    while "slow-migrations" in run.plan and (moving := _moving_key_counts(run)) and moving != before:
        run.driver.sleep(MOVE_SECONDS)  # a slowed migration of many keys takes minutes, and has to make progress
        before = moving
    run.insist(is_settled, "nothing is left over")


def _moving_key_counts(run: Any) -> list[int]:
    replicas = [each for node in run.nodes() if node.is_up for each in node.process.node.shards.snapshot.local.values()]
    sources = [each.space for each in replicas if each.space.slot_table and each.space.slot_table.goals]
    return [database.size for space in sources for database in space.used()]


def _remains(own: Any, nodes: list[Any]) -> list[str]:
    node, others = own.process.node, [each.process.node for each in nodes]
    shards, snapshot = node.shards, node.shards.snapshot
    shards.freshness.read_at = inf  # as with a reader, idle shards follow the others
    spaces, notes = [each.space for each in snapshot.local.values()], notes_of(shards.cluster())
    leaders = [each.participant for each in shards.replicas.values() if each.participant]
    stored = {key_shard(key) for key in own.process.rows.by_key if key[:1] != b"h"}
    if "clock-step" in own.plan:  # timestamps may stand still, and then an idle consumer's hold does not move
        stored -= node.keepers.retention.orphans.keys()
    directories = {each.settings.id: each.identity.directory_id for each in others}
    found = {
        "other shards than its peers": any(each.shards.slots.set != shards.slots.set for each in others),
        "a change of shards": node.resizer.is_busy() or shards.slots.set.is_changing,
        "a change of members": notes.goal,
        "wrong directories": len(others) > 1 and directories != {at: each.id for at, each in notes.directories.items()},
        "a pending transaction": any(each.status()["pending"] for each in leaders),
        "slots to move": any(each.slot_table and each.slot_table.goals for each in spaces),
        "a staged value": any(each.staged and each.staged.size for each in spaces),
        "rows of a replica that is gone": stored - {*shards.groups},
    }
    if own.role != "witness":
        watermarks = [ts for each in others for _, ts in each.shards.knowledge.watermarks.values()]
        found |= {
            "not caught up": not shards.freshness.at(),
            "a shard without a watermark": {*shards.slots.shards} - {*shards.knowledge.watermarks},
            "an old snapshot": snapshot.ts < max(watermarks, default=0) or not snapshot.is_whole,
            "a transaction that waits for the snapshot": snapshot.waiting_count(),
            "a replica behind its snapshot": any(
                each.ts < min(snapshot.ts, each.complete_to) for each in snapshot.local.values()
            ),
        }
    return [name for name, is_found in found.items() if is_found] + disk_remains(own.process)


def disk_remains(process: Any) -> list[str]:
    """Returns what a quiet node still has of snapshots, and of the log that a checkpoint should have replaced."""
    keepers, bytes_max = process.node.keepers, process.settings.log_bytes_per_checkpoint
    checkpointers = [each for each in keepers.checkpointers() if not each.replica.is_volatile]
    ends = [(each.replica, each.saved_index) for each in checkpointers]
    replaced = [log_key(replica.shard, max(end, replica.log.base_index, 1) - 1) for replica, end in ends]
    is_held = not all(each.has_lapsed for each in keepers.retention.holds.values())
    found = {
        "a file of a snapshot": any(process.folder.glob(f"{RECEIVING_FILE}*")),
        "a snapshot that is being sent": any(each.sender.active_count for each in keepers.of.values()),
        "a checkpoint that is due": any(each.backlog(bytes_max) > 1 for each in checkpointers),
        "log that a checkpoint holds": not is_held and any(map(process.rows.by_key.get, replaced)),
    }
    return [name for name, is_found in found.items() if is_found]


def check_repeats(run: Any) -> None:
    """Repeats one storm, deletes the data after every second one, and compares what the nodes hold then."""
    counts: list[Counter[str]] = []
    while len(counts) < 3 or ((found := rising(counts)) and len(counts) < 5):
        for _ in range(STORMS):
            run.driver.spent.clear()
            run.repeat_storm()
        run.clients.all[0].send_at_rest(0, [[b"FLUSHALL"]])
        run.clients.all[0].disconnect()
        run.driver.sleep(1)  # the followers apply the flush before their checkpoints
        for node in run.nodes():
            run.insist(lambda node=node: ask(node, "BGREWRITEAOF"), "a checkpoint begins")
        _keep_quiet(run)
        counts.append(sum((holdings(node.process) for node in run.nodes()), Counter()))
    assert not found, f"something grows with every storm: {found}"


def _keep_quiet(run: Any) -> None:
    """Lets `QUIET_SECONDS` pass in timestamps too, which stand still until a clock that was ahead has caught up."""
    stepped = run.nodes() if "clock-step" in run.plan else []
    if stepped:
        run.tell("clock-step of all nodes, beyond their timestamps")
        run.has_wrong_clocks = True
    for node in stepped:
        node.set_clock(HOUR_MS)
    run.driver.sleep(QUIET_SECONDS)
    for node in stepped:
        node.set_clock(0)


def rising(counts: list[Counter[str]]) -> dict[str, list[int]]:
    lengths = {name: [each[name] for each in counts] for name in counts[-1] if not is_bounded(name)}
    return {name: each for name, each in lengths.items() if all(b - a >= STORMS for a, b in pairwise(each))}


def is_bounded(name: str) -> bool:
    """A compiled class hides its fields' names, so it counts as a whole."""
    return any(name in (each, each.partition(".")[0]) for each in BOUNDED)


def holdings(process: Any) -> Counter[str]:
    """Returns the lengths of all containers that a node can reach, its rows by kind, and the kilobytes of its files.

    A container counts for the nearest field on the way to it. Its first element counts as part of its own container.
    """
    found, seen, queue = Counter[str](), set[int](), deque([("Server", process.server)])
    while queue:
        name, value = queue.popleft()
        if id(value) in seen or isinstance(value, (type, ModuleType, FrameType)) or _is_of_the_test(type(value)):
            continue
        seen.add(id(value))
        if isinstance(value, _CONTAINERS) and getattr(value, "maxlen", None) is None:
            found[name] += max(0, len(value) - 1)
        elif isinstance(value, bytes) and len(value) >= PACKED_BYTES_MIN:
            found[name] += len(value) // PACKED_BYTES_MIN
        if isinstance(value, RequestTable):  # only its coordinators' sessions may stay
            found["answers to clients"] += value.client_count()
        parts = (value.__closure__ or ()) if isinstance(value, FunctionType) else gc.get_referents(value)
        if type(value).__module__.startswith(("makoredis.", "tests.")):
            name, own = type(value).__name__, getattr(value, "__dict__", {})
            slots = [each for kind in type(value).__mro__ for each in getattr(kind, "__slots__", ())]
            queue += [(f"{name}.{each}", getattr(value, each, None)) for each in (*own, *slots)]
            seen.add(id(own)) if own else None
        queue += [(name, each) for each in parts]
    for name in KEPT_LOG:
        found[name] //= 32
    found.update(f"rows {key[:1]!r}" for key in process.rows.by_key)
    rows = [value for key, value in process.rows.by_key.items() if key[:1] != b"m"]  # those store `BOUNDED` containers
    found["kilobytes of rows"] = sum(map(len, rows)) // 1000
    files = [each for each in process.folder.rglob("*") if each.is_file()]
    found.update({"files": len(files), "kilobytes of files": sum(each.stat().st_size for each in files) // 1000})
    return found + Counter(descriptors=len(process.files))


def _is_of_the_test(kind: type) -> bool:
    modules = [each.__module__ for each in kind.__mro__]
    return modules[0].startswith(("tests.", "unittest.")) and not any(each.startswith("makoredis.") for each in modules)
