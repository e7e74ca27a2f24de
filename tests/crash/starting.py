"""Runs the command until its store is loaded. The other nodes are doubles that agree to everything."""

import gc
import os
import sys
from contextlib import ExitStack
from pathlib import Path
from typing import NamedTuple
from unittest.mock import Mock, patch

import msgspec

from makoredis import command_line
from makoredis.boot.damage.self_repair import DAMAGE_VARIABLE
from makoredis.boot.damage.waiting import Waiting
from makoredis.boot.join import joining, repair
from makoredis.boot.join.repair import Repair
from makoredis.boot.offline import survivor
from makoredis.boot.start import serving
from makoredis.cluster.balancer.damage import NO_MEMBER
from makoredis.cluster.net.messages import RepairVerdict
from makoredis.cluster.topology.joining import Offer, Roster
from makoredis.cluster.topology.members import notes_of
from makoredis.server.config.places import Places
from makoredis.storage.space import DiskSpace

VALUE = b"an acknowledged value"


class Loaded(NamedTuple):
    """What a node would serve with."""

    node: int
    members: set[int]
    has_value: bool
    has_one_cluster_id: bool = True


def start(told: Path, cluster_id: str, damage: str, *words: str) -> Loaded | None:
    """Returns None for a refusal. The file `told` appears once the others have been asked for a change.

    A file `removed` beside it makes the planner deny that the node is a member.
    """
    found, restarts = [], []

    def serve(config, settings, *_, **__):
        server, _, _ = serving.start(config, settings)
        node = server.node
        members = node.metadata.core.state.configuration
        ids = {node.identity.cluster_id, notes_of(members).cluster_id, settings.invitation.cluster_id} - {""}
        has_value = any(VALUE in row for _, row in node.store.engine.scan(b"", b"\xff"))
        found.append(Loaded(settings.id, {*members.members()}, has_value, len(ids) < 2))
        server.listeners.move(Places((), 0))
        server.close()
        return 0

    def ask(*request):
        if request[2] == b"ADD":
            told.touch()
        offer = Offer({"cluster": "test", "disk_ballast_bytes": 0, "replication_factor": 3}, 16, "", 0, "")
        roster = Roster(cluster_id, 4, dict.fromkeys((1, 2, 4), ("127.0.0.1", 0)), [], 0, {})
        return msgspec.json.encode(offer if request[2] == b"OFFER" else roster)

    verdict = RepairVerdict(NO_MEMBER) if told.with_name("removed").exists() else RepairVerdict(is_removed=True)
    wire = Mock(ask=ask, ask_all=lambda _: [b""], local_host=lambda: "127.0.0.1")
    doubles = [
        (command_line, "serve", serve),
        (command_line, "restart", lambda _, reason: restarts.append(reason)),
        (joining, "Wire", lambda *_: wire),
        (joining, "connect_as_node", lambda *_: wire),
        (serving, "_listen_for_peers", lambda *_: None),
        (survivor, "_is_running", lambda _: False),
        (DiskSpace, "place_ballast", lambda _: None),  # each recorded moment would hold a copy
        (Waiting, "run", lambda *_, **__: told.touch() or verdict),
        (joining, "ask_facts", lambda *_: {"nodes": []}),
        (Repair, "_status", lambda *_: {}),
        (repair, "obstacle_in", lambda *_: ""),
        (Repair, "is_member", lambda _: told.touch() or True),
    ]
    with ExitStack() as stack, patch.dict(os.environ, {DAMAGE_VARIABLE: damage}):
        for double in doubles:
            stack.enter_context(patch.object(*double))
        status = command_line.main([*words])
    gc.collect()  # a server is one large cycle
    if restarts:
        return start(told, cluster_id, restarts[0], *words)
    assert status == (0 if found else 1)
    return found[0] if found else None


if __name__ == "__main__":
    sys.exit(start(Path(sys.argv[1]), *sys.argv[2:]) is None)
