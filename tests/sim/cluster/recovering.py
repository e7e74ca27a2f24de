"""Runs `makoctl recover` and `makoredis --alone` against simulated nodes."""

from collections.abc import Collection
from typing import Any
from unittest.mock import patch

import hiredis

from makoredis.admin.ctl.recovery import Recovery
from makoredis.base.config import FileConfig, NodeConfig
from makoredis.boot.offline.survivor import carry_on
from makoredis.client.wire import NoReply, Refused
from tests.sim.cluster.node import Process
from tests.sim.cluster.system import System
from tests.sim.cluster.world import MS, Client, Network, replies

PATIENCE_MS = 30_000


def recovery(world: Network, lost: Collection[int]) -> Recovery:
    """Through the first running node."""

    def ask(node: int, *words: bytes) -> bytes:
        process = world.processes.get(node)
        if process is None or not process.is_up:
            raise NoReply(f"no server at node {node}", ConnectionRefusedError())
        client = Client(process, [[*words]])
        for _ in range(PATIENCE_MS // 5):
            world.run_until(world.clock.now + 5 * MS)
            for reply in replies(client):
                client.close()
                if isinstance(reply, hiredis.ReplyError):
                    raise Refused(str(reply))
                return reply.encode("latin-1")
        raise AssertionError(f"node {node} does not answer {words[:3]}")

    return Recovery(ask, world.up()[0].id, lost)


def recover(world: Network, lost: Collection[int]) -> dict[str, Any]:
    """With `--yes`. Returns the report once the recovery is over."""
    tool = recovery(world, lost)
    tool.carry_out()
    end = world.clock.now + PATIENCE_MS * MS
    while left := tool.unfinished():
        assert world.clock.now < end, left
        world.run_until(world.clock.now + 200 * MS)
    return tool.report("")


def continue_alone(process: Process) -> None:
    """For a stopped node."""
    System.current = process
    with patch("makoredis.boot.offline.survivor._is_running", return_value=False):  # it would use a real socket
        carry_on(FileConfig(), NodeConfig(name="survivor", id=process.id), process.folder)
