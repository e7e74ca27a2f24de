"""Turns a running standalone node into the only member of a cluster, so that others can join it."""

from dataclasses import fields, replace

from makoredis.cluster.hosting.loader import configure
from makoredis.cluster.node import Node
from makoredis.cluster.settings import NodeSettings


def grow(node: Node, settings: NodeSettings) -> None:
    """Puts a member's settings into effect, as a restart would. The caller then opens the peer port.

    The node is the only voter of its groups, so no lease or election depends on the timing that changes here.
    """
    for each in fields(settings):  # in place: all parts of the node share this one object
        setattr(node.settings, each.name, getattr(settings, each.name))
    node.is_replicated = True
    heartbeat_us = int(settings.tick_seconds * 1e6)
    node.shards.set_patience(heartbeat_us, settings.election_ticks * heartbeat_us)
    for group in node.shards.groups.values():
        state = group.core.state
        state.config = replace(
            state.config,
            election_rule=settings.election_rule,
            election_ticks=settings.election_ticks,
            lease_reads=settings.lease_reads,
            quiesce_ticks=settings.quiesce_ticks,
        )
        configure(group, settings, node.durability)
