"""What every node reports to the metadata leader. Fields are a wire format: append, never reorder."""

from collections.abc import Iterable

from makoredis.base.record import Wire, field
from makoredis.placement.model import Labels


class GroupReport(Wire):
    """A group that the sender leads."""

    shard: int
    term: int
    voters: list[int]
    """Those that store data."""
    witnesses: list[int]
    is_joint: bool
    """Whether its voters are changing at this moment."""
    size_bytes: int
    percent_copied: dict[int, int]
    """By learner."""
    caught_up: list[int] = field(default_factory=list)
    """The members that respond and have every committed entry. They are listed only while a node is damaged."""


class NodeReport(Wire):
    """The labels and the factor are those of the sender's own configuration."""

    node: int
    labels: Labels
    replication_factor: int
    is_full: bool
    groups: list[GroupReport]


def latest_groups(reports: Iterable[NodeReport]) -> dict[int, tuple[int, GroupReport]]:
    """By group, the leader of its latest term, and the report of that leader."""
    found: dict[int, tuple[int, GroupReport]] = {}
    for report in reports:
        for group in report.groups:
            if group.shard not in found or group.term > found[group.shard][1].term:
                found[group.shard] = report.node, group
    return found
