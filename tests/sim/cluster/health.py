"""Gives simulated nodes the recorder that judges health and readiness."""

from makoredis.health.recorder import Recorder
from tests.sim.cluster.system import System


def recorder_of(process):
    System.current, server = process, process.server
    if server.reporter is None:
        server.reporter = Recorder(server)
        process.node.inbox.receivers.update(server.reporter.receivers())
    return server.reporter


def health(world, node):
    """Returns the verdict of MAKO HEALTH at a node, and its reasons."""
    for process in world.up():
        recorder_of(process)
    _, verdict, _, reasons, *_ = world.ask(node, "MAKO HEALTH")
    return verdict, reasons
