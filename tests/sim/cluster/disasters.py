"""The worlds of `faults` with what happens in operations: emptied disks, strangers, and a majority lost for good."""

import json
import re
import shutil
from collections.abc import Callable
from contextlib import suppress
from dataclasses import replace
from itertools import combinations, product
from random import Random
from typing import Any

from makoredis.admin.common.wire import Failed
from makoredis.base.ids import NodeId
from makoredis.cluster.membership.members import notes_of, placement_of
from makoredis.cluster.reports import group_name
from tests.sim.cluster import crowd, faults
from tests.sim.cluster.node import Process
from tests.sim.cluster.recovering import continue_alone, recover, recovery
from tests.sim.cluster.world import MS, Client, replies, requests


class Mistakes(faults.World):
    """Nodes return with an empty disk, and strangers run at the addresses of nodes that are down. Nothing may be lost.

    To be mixed into a world with clients.
    """

    milliseconds = 8000
    think_ms = 100

    def __init__(self, seed: int, shards: int | None = None, **focus: Any) -> None:
        rng = Random(f"mistakes {seed}")
        drawn = {"size": rng.choice((3, 3, 4, 5)), "replication_factor": rng.choice((0, 3))}
        drawn |= {"fast_path": rng.choice(("never", "never", "always"))}
        super().__init__(seed, shards, **drawn | focus)
        self._emptied: Process | None = None

    def _draw_faults(self) -> list[Callable[[], None]]:
        usual = [fault for fault in super()._draw_faults() if fault != self._remove_member]
        return usual + [self._empty_disk, self._start_stranger] * max(1, len(usual) // 4)

    def _has_rejoined(self) -> bool:
        """Whether every group has its full number of voters, none of which has lost its data."""
        states = [core.state for process in self.processes.values() for core in process.node.cores().values()]
        size = self.settings["replication_factor"] or len(self.members)
        if any(len(state.configuration.voters) != size or state.configuration.is_joint for state in states):
            return False
        emptied = self._emptied
        return emptied is None or (
            emptied.is_up
            and emptied.node.identity.is_admitted
            and all(state.may_vote and state.membership.index <= state.log.commit_index for state in states)
        )

    def _empty_disk(self) -> None:
        """One at a time: a group of three survives one."""
        if self._has_rejoined():
            for process in self._any_up():
                process.crash()
                process.wipe()
                self._emptied = process
                self.events["emptied disks"] += 1
                if self.rng.random() < 0.7:
                    process.start()

    def _start_stranger(self) -> None:
        """A node of another cluster with the same name, ids and history; or an empty one whose peers are elsewhere."""
        for member in self._any_up():
            member.crash()
            stranger = self.strangers[member.id] = Process(self, member.settings)
            self.events["strangers"] += 1
            if self.rng.random() < 0.3 or not member.node.identity.is_admitted:
                elsewhere = {node: (f"127.0.1.{100 + node}", 7100) for node in member.peers()}
                stranger.settings = replace(member.settings, addresses=member.settings.addresses | elsewhere)
            else:
                copy_into_another_cluster(member, stranger)
            stranger.start()
            before = _history(stranger)
            self.run_until(self.clock.now + self.rng.randint(50, 1500) * MS)
            assert _history(stranger) == before, "a stranger has taken part in the cluster"
            stranger.crash()
            del self.strangers[member.id]

    def crashed(self, process: Process) -> None:
        if process not in self.strangers.values():
            super().crashed(process)

    def _last_shard(self) -> int:
        return max(process.node.shards.slots.set.last for process in self.processes.values())

    def _left_of_members(self) -> list[str]:
        notes = [notes_of(process.node.shards.cluster()) for process in self.processes.values()]
        directories = {process.id: process.node.identity.directory_id for process in self.processes.values()}
        left = ["a node has not rejoined"] * (not self._has_rejoined())
        for each in notes:
            recorded = {node: directory.id for node, directory in each.directories.items()}
            left += [f"{recorded} are recorded, of {directories}"] * (recorded != directories or bool(each.goal))
        return left


def copy_into_another_cluster(member: Process, stranger: Process) -> None:
    shutil.copytree(member.folder, stranger.folder, dirs_exist_ok=True)
    stranger.rows = member.rows.snapshot()
    file = stranger.folder / "identity.json"
    other = {"cluster_id": "another", "directory_id": "another"}
    file.write_text(json.dumps(json.loads(file.read_text()) | other))


def _history(process: Process) -> tuple[object, ...]:
    logs = [(core.state.term, core.state.log.last_index) for core in process.node.cores().values()]
    return process.node.identity.cluster_id, logs


class Crowd(Mistakes, crowd.World):
    """Strict serializability of transactions on common keys."""


class NothingSurvives(Exception):
    """Of some group, so the recovery was refused and the run is over."""


class LostMajority(faults.World):
    """In the midst of other faults, nodes with a majority of some group die for good, and an operator recovers.

    Each transaction writes new keys on two shards. In the end it is whole, absent or listed. If it was acknowledged,
    its keys on the shards that have kept their majority exist. Only if its node has stopped since may they be listed as
    rolled back instead. All replicas agree, also after a restart.
    The recovery may be refused only for a group of which no survivor has ever stored an entry.
    """

    milliseconds = 2500

    def __init__(self, seed: int, shards: int | None = None, **focus: Any) -> None:
        rng = Random(f"lost majority {seed}")
        size, factor = rng.choice(((3, 0), (5, 0), (4, 3), (5, 3), (5, 3)))
        super().__init__(seed, shards or rng.randint(2, 5), **{"size": size, "replication_factor": factor} | focus)
        self._writes: list[tuple[list[str], Client]] = []
        self._report: dict[str, Any] = {}
        self._copies: set[tuple[int, str]] = set()
        """Each node with the groups of which it has stored an entry at some time."""

    def run(self, milliseconds: int = 0) -> None:
        with suppress(NothingSurvives):
            super().run(milliseconds)

    def _note_copies(self) -> None:
        for process in self.up():
            stored = [shard for shard, core in process.node.cores().items() if core.status().persisted_index]
            self._copies |= {(process.id, group_name(shard)) for shard in stored}

    def _faults(self) -> list[Callable[[], None]]:
        """Slots stay where they are: a migration that is partial needs an operator."""
        unfit = (self._remove_member, self._move_slots, self._add_shard)
        return [fault for fault in super()._faults() if fault not in unfit]

    def _draw_faults(self) -> list[Callable[[], None]]:
        return [*super()._draw_faults(), self._crash_one]

    def _make_clients(self) -> list[Any]:
        self._write()
        return []

    def _write(self) -> None:
        self._note_copies()
        if not self.is_over:
            self.clock.after(self.rng.randint(1, 30) * MS, self._write)
            for process in self._any_up():
                keys = [f"{name}{len(self._writes)}" for name in "ab"]
                self._writes.append((keys, Client(process, [f"MSET {keys[0]} 1 {keys[1]} 1".encode().split()])))

    def _make_peace(self) -> None:
        cluster = self.node(1).node.shards.cluster()
        groups = [*placement_of(cluster).replicas.values()] or [list(self.members)]
        group = self.rng.choice(groups)
        lost = self.rng.choice([*combinations(group, len(group) // 2 + 1)])
        for node in lost:
            self.kill(self.node(node))
        self.is_over = True
        self.heal()
        self._resume()
        for process in self.processes.values():
            if not process.is_up:
                process.start()
        self.run_until(self.clock.now + self.rng.choice((150, 1500, 4000)) * MS)
        self._recover([NodeId(node) for node in lost])
        super()._make_peace()

    def _recover(self, lost: list[NodeId]) -> None:
        def can_plan() -> bool:
            with suppress(Failed):  # a restarted node is not connected yet
                return recovery(self, lost).plan() is not None
            return False

        self._settle(can_plan)
        try:
            self._report = recover(self, lost)
        except Failed as error:
            if not (refusal := re.match("no survivor has a copy of (.*);", str(error))):
                raise
            self._note_copies()
            assert self._copies.isdisjoint(product(self.members, refusal[1].split(", "))), f"one had a copy: {error}"
            self.events["refused"] += 1
            raise NothingSurvives from error
        self.events["forced groups"] = len(self._report["shards"])
        self.events["partial"] = len(self._report["partial_transactions"])

    def _await_answers(self) -> None:
        def is_answered() -> bool:
            return all(client.replies or client.socket.files is not client.process.files for client in living)

        living = [client for _, client in self._writes if client.process.is_up]
        self._settle(is_answered)
        assert is_answered(), "in peace somebody is not answered"
        self.run_until(self.clock.now + 2000 * MS)

    def _left_of_members(self) -> list[str]:
        size = min(self.settings["replication_factor"] or len(self.members), len(self.members))
        found = {core.state.configuration.voters for process in self.up() for core in process.node.cores().values()}
        is_whole = all(len(voters) == size and {*voters} <= {*self.members} for voters in found)
        return [f"the groups have the voters {found}"] * (not is_whole)

    def _stored(self) -> set[str]:
        keys = [key for pair, _ in self._writes for key in pair]
        found = [
            {key for key in keys if any(space.databases[0].get(key.encode()) for space in spaces)}
            for spaces in self.copies()
        ]
        assert all(each == found[0] for each in found), "the replicas differ"
        return found[0]

    def _check(self) -> None:
        stored, report, slots = self._stored(), self._report, self.up()[0].node.shards.slots
        listed = {key for each in report["partial_transactions"] for key in each["keys"]}
        forced = {each["id"] for each in report["shards"]}
        for keys, client in self._writes:
            kept, shards = stored.intersection(keys), {slots.shard_of(key.encode()) for key in keys}
            if len(kept) == 1:
                assert shards & forced and (kept <= listed or report["unlisted_until_us"]), f"{keys} is partial"
            for each in report["partial_transactions"]:
                if not {*each["keys"]}.isdisjoint(keys):
                    # A partial group commit may have members that need none of its missing shards.
                    expected = 2 if shards.isdisjoint(each["missing"]) else 1
                    assert len(kept) == expected, f"{keys} is listed, and {kept} is kept"
            if replies(client) == ["OK"]:
                self.answered += 1
                has_stopped = not client.process.is_up or client.socket.files is not client.process.files
                is_listed = has_stopped and not kept and {*keys} <= {*report.get("rolled_back_keys", ())}
                assert len(kept) == 2 or shards & forced or is_listed, f"{keys} is lost on shards with a majority"
        for process in self.up():
            process.crash()
        super()._make_peace()
        assert self._stored() == stored, "a restart has changed the data"


class Restarted(LostMajority):
    """The same where the survivors restart at once, so that only their disks tell how far the lost nodes had come.

    Other transactions build on each other in a few lists. A sole survivor may continue with `--alone`.
    """

    LISTS = ("a", "b", "c", "d")

    def _draw_faults(self) -> list[Callable[[], None]]:
        return [*super()._draw_faults(), self._slow_down, self._transfer]

    def _write(self) -> None:
        super()._write()
        for process in [] if self.is_over else self._any_up():
            (one, other), value = self.rng.sample(self.LISTS, 2), len(self._writes)
            both = f"MULTI / RPUSH {one} {value} / RPUSH {other} {value} / EXEC"
            Client(process, requests(self.rng.choice((both, f"LSET {one} -1 {value}", f"LPOP {one} 2"))))

    def heal(self) -> None:
        for process in self.up() if self.is_over and not self._report else ():
            process.crash()
        super().heal()

    def _recover(self, lost: list[NodeId]) -> None:
        if len(self.members) > 1 or self.rng.random() < 0.3:
            super()._recover(lost)
            return
        [survivor] = self.up()
        survivor.crash()
        continue_alone(survivor)
        survivor.start()
        self.events["alone"] += 1
        shards = [{"id": shard} for shard in survivor.node.shards.slots.shards]
        self._report = {"shards": shards, "partial_transactions": [], "unlisted_until_us": self.clock.now}

    def _stored(self) -> set[str]:
        found = {
            str([[*(space.databases[0].get(name.encode()) or ())] for space in spaces for name in self.LISTS])
            for spaces in self.copies()
        }
        assert len(found) == 1, "the replicas' lists differ"
        return super()._stored() | found
