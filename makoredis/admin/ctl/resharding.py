"""`makoctl slots`, `reshard`, `rebalance`, `add-shard` and `remove-shard`: shards, and which slots each has.

The cluster moves slots itself once it has been told (`MAKO MOVE`). So a tool that is stopped, or a node that dies,
leaves nothing half done: the move goes on, and the same command given again shows how far it is.
"""

import argparse
import sys
from collections.abc import Callable, Iterable, Sequence
from typing import Any, Protocol

from makoredis.base.ids import SLOT_COUNT
from makoredis.base.uptime import monotonic
from makoredis.client.cluster import RETRY_SECONDS
from makoredis.client.progress import Progress
from makoredis.client.slot_plan import Facts, Move, plan, plan_of, runs
from makoredis.client.wire import Refused

COMMANDS = ("slots", "reshard", "rebalance", "add-shard", "remove-shard")
BAR_WIDTH = 40
POLL_SECONDS_MAX = 2.0


class Sender(Protocol):
    """A connection to a node (`client.node_client.Client`)."""

    def call(self, *words: str) -> Any: ...

    def wait_for(self, look: Any, condition: Any, what: Any, pause: Any = ...) -> Any: ...


def add_parsers(add: Callable[[str, str], argparse.ArgumentParser]) -> None:
    """The command lines, each added by its name and a line of help."""
    add("slots", "show the slots of each shard and the slot migrations in progress")
    reshard = add("reshard", "migrate a range of slots to a shard, without downtime")
    reshard.add_argument("first", type=_slot, help=f"first slot of the range (0 to {SLOT_COUNT - 1})")
    reshard.add_argument("last", type=_slot, help="last slot of the range, inclusive")
    reshard.add_argument("shard", type=int, help="the shard that receives the slots")
    rebalance = add("rebalance", "divide the slots evenly among the shards")
    rebalance.add_argument("--dry-run", action="store_true", help="print the plan and do nothing")
    rebalance.add_argument("--only", metavar="SHARDS", help="use only these shards, such as 1,2,4; empty the others")
    add("add-shard", "add an empty shard; run `rebalance` to give it slots")
    remove = add("remove-shard", "migrate a shard's slots to the other shards, then remove it")
    remove.add_argument("shard", type=int, help="the shard to remove, as `makoctl slots` shows it")


def _slot(text: str) -> int:
    if not text.isdigit() or int(text) >= SLOT_COUNT:
        raise argparse.ArgumentTypeError(f"'{text}' is not a slot (0 to {SLOT_COUNT - 1})")
    return int(text)


def run(client: Sender, options: argparse.Namespace) -> Facts:
    """Does what the command line says. Returns what is to be shown.

    Raises: Failure, Refused.
    """
    if options.command == "add-shard":
        return _add_shard(client, options)
    if options.command == "remove-shard":
        return _remove_shard(client, options)
    facts: Facts = client.call("MAKO", "SLOTS")
    if options.command == "slots":
        return {**facts, "text": text(facts)}
    if options.command == "reshard":
        _check_run(facts, options.first, options.last, options.shard)
        moves = plan_of(runs(facts), options.first, options.last, options.shard)
        words = [("SLOTS", str(options.first), str(options.last), "TO", str(options.shard))]
    else:
        shards = _chosen(facts, options.only)
        moves = plan(runs(facts), shards)
        words = [("SLOTS", str(move.first), str(move.last), "TO", str(move.target)) for move in moves]
    shown = "\n".join(map(_line, moves)) or "no slots need to move"
    if options.command == "rebalance" and options.dry_run:
        return {"moves": [_fields(move) for move in moves], "text": shown}
    if not options.json:
        print(shown, flush=True)
    for each in words:
        client.call("MAKO", "MOVE", *each)
    if not options.no_wait:
        facts = _wait(client, sum(move.count for move in moves), _slots_moving, is_shown=not options.json)
        _check_moved(facts, moves)
    return {**facts, "text": text(facts)}


def _add_shard(client: Sender, options: argparse.Namespace) -> Facts:
    status = client.call("MAKO", "STATUS")
    # Without a recorded set the cluster refuses, or is about to record the shards that it has.
    shard = status["shard_set"]["next"] if status["shard_set"] else len(status["shards"]) + 1
    client.call("MAKO", "ADDSHARD", str(shard))
    if options.no_wait:
        return {"shard": shard, "text": f"shard {shard} is being added"}
    _wait_for_set(client, lambda known: shard < known["next"] and shard not in known["adding"], "the shard is starting")
    return {"shard": shard, "text": f"shard {shard} is added; `makoctl rebalance` gives it slots"}


def _remove_shard(client: Sender, options: argparse.Namespace) -> Facts:
    shard, known = options.shard, client.call("MAKO", "STATUS")["shard_set"]
    if known and shard != known["removing"]:
        _check_shard(str(shard), known["shards"])
    client.call("MAKO", "REMOVESHARD", str(shard))
    if options.no_wait:
        return {"shard": shard, "text": f"shard {shard} is being removed"}

    def slots_left(facts: Facts) -> int | None:
        return sum(each["slots"] for each in facts["shards"] if each["id"] == shard) or None

    _wait(client, slots_left(client.call("MAKO", "SLOTS")) or 0, slots_left, is_shown=not options.json)
    _wait_for_set(client, lambda known: shard not in (*known["shards"], known["removing"]), "the shard is closing")
    facts: Facts = client.call("MAKO", "SLOTS")
    return {**facts, "shard": shard, "text": f"shard {shard} is removed\n{text(facts)}"}


def _wait_for_set(client: Sender, condition: Callable[[Facts], bool], what: str) -> None:
    """Waits until a shard set that meets a condition is committed."""

    def is_done(status: Facts) -> bool:
        return is_committed(status) and status["shard_set"] is not None and condition(status["shard_set"])

    client.wait_for(lambda: client.call("MAKO", "STATUS"), is_done, what)


def is_committed(status: Facts) -> bool:
    """Whether the members and shards of a MAKO STATUS will stay."""
    return bool(status["is_committed"])


def _check_moved(facts: Facts, moves: Iterable[Move]) -> None:
    """Raises: Refused if another command has stopped or replaced a migration."""
    left = [each for move in moves for each in plan_of(runs(facts), move.first, move.last, move.target)]
    if left:
        count = sum(move.count for move in left)
        raise Refused(f"the migration was stopped or replaced, and {count} slots did not move; see `makoctl slots`")


def _slots_moving(facts: Facts) -> int | None:
    """Returns None once there is no migration. One without slots left may still have to end."""
    return sum(move["slots_left"] for move in facts["moves"]) if facts["moves"] else None


def _wait(client: Sender, total: int, slots_left: Callable[[Facts], int | None], *, is_shown: bool) -> Facts:
    """Waits until `slots_left` returns None. Only a terminal gets the bar before it is full."""
    progress, began = Progress(sys.stderr, 0), monotonic()

    def pause(facts: Facts) -> float:
        return poll_seconds(monotonic() - began, slots_left(facts) or 0, total)

    def is_done(facts: Facts) -> bool:
        left = slots_left(facts)
        if is_shown and total and left is not None:
            progress.show(0, bar(max(0, total - left), total))
        return left is None

    try:
        facts: Facts = client.wait_for(lambda: client.call("MAKO", "SLOTS"), is_done, _still_migrating, pause)
    finally:
        progress.end()
    if is_shown and total:
        print(bar(total, total), file=sys.stderr, flush=True)
    return facts


def poll_seconds(elapsed_seconds: float, slots_left: int, total: int) -> float:
    """Returns the pause before the next MAKO SLOTS, which is a transaction on all shards.

    It is a quarter of the time so far, or of the expected rest if that is less, so the end is noticed soon.
    """
    rest_seconds = elapsed_seconds * slots_left / max(1, total - slots_left)
    return max(RETRY_SECONDS, min(elapsed_seconds / 4, rest_seconds / 4, POLL_SECONDS_MAX))


def _still_migrating(facts: Facts) -> str:
    return "; ".join(["slots are still migrating", *_waits(facts, has_progress=False)])


def _waits(facts: Facts, *, has_progress: bool) -> list[str]:
    lines = []
    for each in facts["waits_for"]:
        left = f" ({each['bytes_left'] / 1e6:,.0f} MB to go)" if has_progress and each["bytes_left"] else ""
        lines.append(f"shard {each['shard']}, key {each['key']!r} in database {each['db']}: {each['reason']}{left}")
    return lines


def bar(done: int, total: int) -> str:
    """How far it is."""
    filled = BAR_WIDTH * done // total
    return f"[{'#' * filled}{'.' * (BAR_WIDTH - filled)}] {done} of {total} slots"


def _check_run(facts: Facts, first: int, last: int, target: int) -> None:
    """Raises: Refused."""
    if first > last:
        raise Refused(f"the slot range {first} to {last} is empty; give the lower slot first")
    _check_shard(str(target), [shard["id"] for shard in facts["shards"]])


def _check_shard(word: str, known: Sequence[int]) -> None:
    """Raises: Refused."""
    if word not in map(str, known):
        raise Refused(f"there is no shard '{word}'; there are {', '.join(map(str, known))}")


def _chosen(facts: Facts, only: str | None) -> list[int]:
    known = [shard["id"] for shard in facts["shards"] if shard["id"] != facts.get("removing")]
    if only is None:
        return known
    named = only.split(",")
    for word in named:
        _check_shard(word, known)
    return [shard for shard in known if str(shard) in named]


def _line(move: Move) -> str:
    return f"slots {move.first}-{move.last} ({move.count}): shard {move.source} -> shard {move.target}"


def _fields(move: Move) -> dict[str, int]:
    return {"first": move.first, "last": move.last, "from": move.source, "to": move.target}


def text(facts: Facts) -> str:
    """For people."""
    lines = []
    for shard in facts["shards"]:
        mine = ",".join(f"{first}-{last}" for first, last, owner in runs(facts) if owner == shard["id"]) or "none"
        lines.append(f"shard {shard['id']}: {shard['slots']} slots, {shard['keys']} keys: {mine}")
    for move in facts["moves"]:
        left = f"{move['slots_left']} slots with {move['keys_left']} keys to go"
        lines.append(f"slots {move['first']}-{move['last']} from shard {move['from']} to shard {move['to']}: {left}")
    return "\n".join([*lines, *_waits(facts, has_progress=True)])
