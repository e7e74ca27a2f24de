"""A simulated stranger: a node that runs at the address of a member which is down. It must take no part."""

import json
import shutil
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import replace
from types import SimpleNamespace
from typing import Any

from makoredis.storage.directory import intent_files
from tests.sim.cluster.node import PEER_PORT, Process


def copy_into_another_cluster(member: Process, stranger: Process) -> None:
    shutil.copytree(member.folder, stranger.folder, dirs_exist_ok=True)
    stranger.rows = member.rows.snapshot()
    file = stranger.folder / "identity.json"
    other = {"cluster_id": "another", "directory_id": "another"}
    file.write_text(json.dumps(json.loads(file.read_text()) | other))


@contextmanager
def stranger_for(owner: Any) -> Iterator[None]:
    """It is of another cluster with the same name, ids and history; or it is empty, and its peers are elsewhere."""
    member, world = owner.process, owner.process.world
    node = member.node if member.is_up else None
    is_whole = node and node.identity.is_admitted and not node.repairs.damage and not intent_files(member.folder)
    may_copy = is_whole and all(len(each.state.configuration.voters) > 1 for each in node.cores().values())
    owner.kill()
    stranger = Process(world, member.settings)
    stranger.owner = SimpleNamespace(plan=owner.plan, logins=[], look=list)
    if may_copy and member.rng.random() < 0.7:
        copy_into_another_cluster(member, stranger)
    else:
        members = tuple({*member.settings.addresses, member.id})
        elsewhere = {at: (f"127.0.1.{at + 100 * (at != member.id)}", PEER_PORT) for at in members}
        stranger.settings = replace(member.settings, members=tuple(sorted(members)), addresses=elsewhere)
    world.strangers[member.id] = stranger
    stranger.start()
    before = _history(stranger)
    yield
    assert _history(stranger) == before, f"a stranger has taken part in the cluster: at node {member.id}"
    stranger.crash()
    del world.strangers[member.id]


def _history(process: Process) -> tuple[object, ...]:
    logs = [(core.state.term, core.state.log.last_index) for core in process.node.cores().values()]
    return process.node.identity.cluster_id, logs
