"""What each node makes of the leaders' findings, and of the keys that its own replicas have marked (docs/adr/0143).

Nothing here has to be cleared. While a node knows of a finding or has a mark, it asks the shard's leader to compare
those keys again, and the response replaces all that it knew of the shard.
"""

import re
from collections.abc import Callable, Iterator
from contextlib import suppress
from itertools import islice
from math import inf
from operator import attrgetter
from typing import TYPE_CHECKING

from makoredis.base import console
from makoredis.base.errors import Unreadable
from makoredis.base.files import replace_file
from makoredis.base.ids import NodeId, ShardId
from makoredis.base.record import changed, wire_decoder, wire_encode
from makoredis.cluster.balancer.repairs import OUTVOTED
from makoredis.cluster.net.verify_messages import Finding, Findings, Name, Suspects, VerifyMessage
from makoredis.cluster.topology.shard_set import METADATA
from makoredis.cluster.verify import findings as rules
from makoredis.cluster.verify.comparison import DIFFERENCES_MAX
from makoredis.cluster.verify.repair import keep_values
from makoredis.data.keyspace import Keyspace

if TYPE_CHECKING:
    from makoredis.cluster.node import Node

RECHECK_SECONDS = 10.0
"""Keys that differ are compared again this often, and at once when the findings, the marks or the leader change."""
FILE = "findings"
"""It has the findings against this node while there are any, so that a restart does not make it a source."""
_MARKED = attrgetter("marked")
_decode_file: Callable[[bytes], list[Findings]] = wire_decoder(list[Findings])


class _Shard:
    """What one node knows of one shard's copies."""

    def __init__(self, shard: int) -> None:
        self.latest = Findings(shard, 0, [])
        self.marks: list[Name] = []
        """The first of the keys that are marked here."""
        self.mark_count = 0
        self.has_many_new_marks = False
        self.is_to_be_replaced = False
        """Whether the replica here differed in too much for the log, and has not been found equal since."""
        self.doubts: dict[Name, Callable[[], object]] = {}
        self.asked: tuple[int, int] | None = None
        """The leader and term of the last request; None if the next one is due."""
        self.asked_at = -inf

    def is_clear(self) -> bool:
        latest = self.latest
        return not (latest.findings or latest.is_partial or self.marks or self.doubts or self.is_to_be_replaced)


class Standing:
    """The latest findings of every shard, as one node has them."""

    def __init__(self, node: "Node", send: Callable[[NodeId, VerifyMessage], None]) -> None:
        self._node = node
        self._send = send
        self._shards: dict[int, _Shard] = {}
        """Only those that are not clear."""
        self.found_count = 0
        """The keys that were found to differ or to be damaged since the start."""
        self._path = node.store.directory.path / FILE
        self._saved: list[Findings] = []
        with suppress(OSError, ValueError):  # without the file, the leader's next message has the findings
            self._saved = _decode_file(self._path.read_bytes())
        for message in self._saved:
            self._of(message.shard).latest = changed(message, epoch=0)
        if node.is_replicated and (damage := node.store.identity.damage).endswith(OUTVOTED):
            for shard in {*node.shards.replicas, *map(int, re.findall(r"\d+", damage))}:  # it names only the first
                self._of(shard).is_to_be_replaced = True
        self._restrict()

    def _of(self, shard: int) -> _Shard:
        return self._shards.setdefault(shard, _Shard(shard))

    def findings(self, shard: int) -> list[Finding]:
        return self._shards[shard].latest.findings if shard in self._shards else []

    def is_partial(self, shard: int) -> bool:
        """Returns whether more keys differ than the findings name."""
        return shard in self._shards and self._shards[shard].latest.is_partial

    def differing(self) -> list[int]:
        """Returns the shards whose copies differ."""
        return [shard for shard, each in self._shards.items() if any(rules.sentences(each.latest))]

    def mark_count(self) -> int:
        return sum(each.mark_count for each in self._shards.values())

    def problems(self) -> Iterator[str]:
        """Returns the reasons for the health check."""
        for shard, each in sorted(self._shards.items()):
            yield from rules.sentences(each.latest)
            differing = {finding.name for finding in each.latest.findings if rules.is_difference(finding)}
            named = [*each.marks, *(finding.name for finding in each.latest.findings)]
            if damaged := [name for name in dict.fromkeys(named) if name not in differing]:
                yield rules.damage_sentence(shard, damaged, each.mark_count - len(differing))

    def doubt(self, shard: int, name: Name, if_right: Callable[[], object]) -> None:
        """Has a key compared at once. Calls `if_right` when a comparison has nothing against the copy here."""
        known = self._of(shard)
        if name not in known.doubts:
            known.doubts[name], known.asked = if_right, None

    def tick(self) -> None:
        """Looks for new marks, and asks for the comparisons that are due."""
        shards = self._node.shards
        for shard, group in shards.groups.items():
            space = group.snapshot.local[shard].space
            if shard in self._shards or any(map(_MARKED, space.used())):
                self._note_marks(shard, space)
        if not self._shards:
            return
        for shard, each in [(ShardId(number), each) for number, each in self._shards.items()]:
            if shard not in shards.groups:
                each.marks, each.mark_count = [], 0
            if each.is_clear() or shard not in shards.all_groups():
                del self._shards[shard]
            else:
                self._ask(shard, each)
        self._restrict()
        if not any(each.is_to_be_replaced for each in self._shards.values()):
            self._node.repairs.withdraw()

    def _note_marks(self, shard: int, space: Keyspace) -> None:
        known, databases = self._of(shard), [database for database in space.used() if database.marked]
        count = sum(len(database.marked) for database in databases)
        marks = list(islice(((each.id, key) for each in databases for key in each.marked), DIFFERENCES_MAX))
        if (marks, count) == (known.marks, known.mark_count):
            return
        for name in [name for name in marks if name not in known.marks][: rules.NAMED_MAX]:
            reason = space.by_id[name[0]].marked[name[1]].reason
            console.log("warning", f"shard {shard}: {rules.name_text(shard, name)} is marked as damaged: {reason}")
        known.has_many_new_marks |= count > max(known.mark_count, DIFFERENCES_MAX)
        known.marks, known.mark_count, known.asked = marks, count, None

    def _ask(self, shard: ShardId, known: _Shard) -> None:
        node, now = self._node, self._node.now()
        leader = node.shards.leaders.reachable(shard)
        if leader == known.asked and now < known.asked_at + RECHECK_SECONDS:
            return
        node.shards.wake(shard)
        if leader[0]:
            names = [*known.doubts, *(finding.name for finding in known.latest.findings), *known.marks]
            waits = known.is_to_be_replaced and node.repairs.damage is not None and node.repairs.damage.verdict.obstacle
            is_whole = known.latest.is_partial or known.has_many_new_marks or bool(waits)
            known.asked, known.asked_at, known.has_many_new_marks = leader, now, False
            self._send(NodeId(leader[0]), Suspects(shard, list(dict.fromkeys(names)), is_whole))

    # -- messages

    def learn(self, sender: NodeId, message: Findings) -> None:
        """Takes a leader's findings in place of the earlier ones."""
        shard, own = message.shard, self._node.settings.id
        known = self._of(shard)
        if message.epoch < known.latest.epoch:
            return
        before, known.latest = {each.name: each for each in known.latest.findings}, message
        new = [each for each in message.findings if each.name not in before or each.right != before[each.name].right]
        self.found_count += sum(each.name not in before for each in new)
        if differing := [each for each in new if rules.is_difference(each)]:
            known.asked = None
            for text in rules.sentences(Findings(shard, message.epoch, differing)):
                console.log("warning", text)
        elif any(map(rules.is_difference, before.values())) and not any(rules.sentences(message)):
            console.log("info", f"shard {shard}: the keys that differed are equal on all replicas again")
        lost = [each.name for each in message.findings if rules.is_outvoted(each, own) and own not in each.right]
        self._keep(shard, [name for name in lost if not (name in before and rules.is_outvoted(before[name], own))])
        if own in message.replaced and self._node.is_replicated:
            known.is_to_be_replaced = True
            self._node.repairs.report(f"shard {shard} {OUTVOTED}")
        elif own in message.cleared:
            known.is_to_be_replaced = False
        suspected = {each.name for each in message.findings if own not in each.right}
        for name in [name for name in message.compared if name in known.doubts and name not in suspected]:
            known.doubts.pop(name)()
        self._restrict()

    def _keep(self, shard: int, names: list[Name]) -> None:
        group = self._node.shards.groups.get(ShardId(shard))
        if not names or group is None:
            return
        try:
            path = keep_values(self._node.store.directory.path, shard, group.snapshot.local[shard].space, names)
        except (OSError, Unreadable, ValueError) as error:
            console.log("error", f"shard {shard}: this node's outvoted values cannot be kept in a file: {error}")
        else:
            if path is not None:
                console.log("warning", f"shard {shard}: this node's outvoted values are kept in {path}")

    def _restrict(self) -> None:
        """Keeps a replica that is or may be wrong from being a source."""
        shards, own = self._node.shards, self._node.settings.id
        outvoted, disputed = set[int](), set[int]()
        for shard, known in self._shards.items():
            if known.is_to_be_replaced or any(rules.is_outvoted(each, own) for each in known.latest.findings):
                outvoted.add(shard)
            if shard in outvoted or any(own in each.wrong for each in known.latest.findings):
                disputed.add(shard)
        shards.snapshot.outvoted, shards.definitions.outvoted = outvoted - {METADATA}, outvoted & {METADATA}
        shards.snapshot.disputed = shards.definitions.disputed = disputed
        decided = [each for known in self._shards.values() for each in known.latest.findings if each.right]
        losers = [{*each.wrong, *each.marked} - {*each.right} for each in decided]
        self._node.membership.outvoted = set[int]().union(*losers)
        self._save([self._shards[shard].latest for shard in sorted(disputed)])

    def _save(self, messages: list[Findings]) -> None:
        if [each.findings for each in messages] != [each.findings for each in self._saved]:
            with suppress(OSError):  # the next tick tries again
                if messages:
                    replace_file(self._path, wire_encode(messages), 0o600)
                else:
                    self._path.unlink(missing_ok=True)
                self._saved = messages
