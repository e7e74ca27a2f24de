"""Who the members are, where they are, and who they are to become: targets of changes as pure functions.

Addresses, goals and drained nodes are the notes of the consensus configuration (`Configuration.notes`), so they are
chosen, stored, undone and part of snapshots together with the membership that they are about.

A *goal* is the set of voters that a change asked for. It stays in the configuration until it is reached, so that
whoever leads drives it on: new nodes begin as learners, and when all of them have caught up, the goal becomes the
voters, in one step or through one joint phase.

Commands change the metadata group, and each shard's group *follows* it: it
takes over goal, addresses and drained nodes, and the configuration's number. The group that is followed reaches its own
goal last, once every shard has: so it says what was asked for until all of it is done, whoever dies meanwhile, and a
node that is no member of it any more is a member nowhere.
"""

from bisect import bisect_left
from collections.abc import Collection, Mapping
from functools import lru_cache

from makoredis.base.errors import ClientError
from makoredis.base.ids import NodeId
from makoredis.base.record import Wire, changed, field, wire_decoder, wire_encode
from makoredis.cluster.directory.shard_set import METADATA, ShardSet
from makoredis.consensus.membership import check_target
from makoredis.consensus.types import Configuration
from makoredis.placement.model import Placement

Address = tuple[str, int]


class Notes(Wire):
    """What the cluster keeps beside its members. Fields are a file format: a new one goes last, with a default."""

    addresses: dict[int, tuple[str, int]] = field(default_factory=dict)
    """Where nodes listen for their peers. Sorted, so that equal notes have equal bytes."""
    goal: list[int] = field(default_factory=list)
    """The voters to be; empty: the present ones."""
    drained: list[int] = field(default_factory=list)
    """Nodes that hand the leadership away as soon as another one can take it."""
    number: int = 0
    """Grows with every change. A shard's group, where there are several, has that of what it has taken over."""
    pinned: dict[int, int] = field(default_factory=dict)
    """By shard, who shall lead it, if somebody has said so."""
    format: int = 1
    """In which the cluster writes its data (`storage.layout`): all members read it."""
    shard_set: ShardSet | None = None
    """Which shards there are; None: not recorded."""
    placement: Placement | None = None
    """Which nodes are to hold them; None: not recorded, so every node holds every shard."""


_NO_NOTES = Notes()
_NO_PLACEMENT = Placement()
_decode = lru_cache(maxsize=16)(wire_decoder(Notes))
"""Every tick looks at the same few notes many times. Nobody changes what it returns."""


def notes_of(configuration: Configuration) -> Notes:
    """The notes of a configuration; empty ones if it has none."""
    return _decode(configuration.notes) if configuration.notes else _NO_NOTES


def set_version_of(configuration: Configuration) -> int:
    """The version of the shard set that a group's configuration was made for; 0: none."""
    notes = notes_of(configuration)
    return 0 if notes.shard_set is None else notes.shard_set.version


def located(configuration: Configuration, addresses: Mapping[int, Address], format: int = 1) -> Configuration:
    """With the addresses of its members, and the format in which they write."""
    return _noted(configuration, Notes(dict(addresses), format=format))


def _noted(configuration: Configuration, notes: Notes, leaving: Collection[NodeId] = ()) -> Configuration:
    """A configuration with notes about its members, and about those who leave, as they still have to be reached."""
    members = configuration.members()
    addresses = notes.addresses
    kept = changed(
        notes,
        addresses={int(node): addresses[node] for node in sorted(members.union(leaving)) if node in addresses},
        goal=sorted(notes.goal),
        drained=sorted(members.intersection(notes.drained)),
        pinned={shard: node for shard, node in sorted(notes.pinned.items()) if node in members},
    )
    return Configuration(
        voters=configuration.voters,
        outgoing=configuration.outgoing,
        learners=configuration.learners,
        witnesses=configuration.witnesses,
        notes=wire_encode(kept),
    )


def added(current: Configuration, new: dict[NodeId, Address]) -> Configuration:
    """With more nodes: learners now, voters as soon as they have caught up. Repeating it corrects addresses."""
    notes = notes_of(current)
    learners = tuple(sorted({*current.learners, *(node for node in new if not current.votes(node))}))
    voters_to_be = {*(notes.goal or current.voters), *new}
    goal = () if voters_to_be == set(current.voters) and not notes.goal else voters_to_be
    return _checked(current, current.voters, learners, _with(notes, _with_addresses(notes, new), goal))


def removed(current: Configuration, node: NodeId) -> Configuration:
    """Without one node.

    Raises: ClientError.
    """
    need_member(current, node)
    notes = notes_of(current)
    voters = tuple(each for each in current.voters if each != node)
    learners = tuple(each for each in current.learners if each != node)
    goal = {each for each in notes.goal if each != node}
    if goal == set(voters):
        goal = set()
    return _checked(current, voters, learners, _with(notes, notes.addresses, goal))


def leaving(current: Configuration, node: NodeId) -> Configuration:
    """On the way to be without one node: it stays until the groups that follow this one have done without it.

    Raises: ClientError.
    """
    need_member(current, node)
    notes = notes_of(current)
    goal = {*(notes.goal or current.voters)} - {node}
    if not goal - {*current.witnesses}:
        raise ClientError("ERR no node would be left to store the data; add a node first")
    return _noted(current, _with(notes, notes.addresses, goal), current.members())


def replaced(current: Configuration, old: Collection[NodeId], new: dict[NodeId, Address]) -> Configuration:
    """On the way to other voters in one change: the new ones begin as learners, the old ones stay until they are done.

    Raises: ClientError.
    """
    notes = notes_of(current)
    if current.is_joint:
        raise ClientError("TRYAGAIN another membership change is in progress")
    for node in old:
        if node not in current.voters:
            raise ClientError(f"ERR node {node} is not a voter of the cluster")
    for node in new:
        if node in current.voters:
            raise ClientError(f"ERR node {node} is already a voter; REPLACE can only add new nodes")
    goal = ({*current.voters} - {*old}) | {*new}
    if notes.goal and set(notes.goal) != goal:
        raise ClientError("TRYAGAIN another membership change is in progress")
    if not goal - {*current.witnesses}:
        raise ClientError("ERR no node would be left to store the data; add a node first")
    learners = tuple(sorted({*current.learners, *(node for node in new if not current.votes(node))}))
    return _checked(current, current.voters, learners, _with(notes, _with_addresses(notes, new), goal))


def drained(current: Configuration, node: NodeId, *, is_drained: bool) -> Configuration:
    """With a node that shall not lead, or may again.

    Raises: ClientError.
    """
    need_member(current, node)
    notes = notes_of(current)
    nodes = {*notes.drained, node} if is_drained else {*notes.drained} - {node}
    if is_drained and not {*current.voters} - {*current.witnesses} - nodes:
        raise ClientError("ERR no node would be left to lead; undrain or add a node first")
    return _noted(current, changed(notes, drained=sorted(nodes)))


def pinned(current: Configuration, pins: Mapping[int, int]) -> Configuration:
    """With other wishes who shall lead which shard; the earlier ones are void."""
    notes = notes_of(current)
    return _noted(current, changed(notes, pinned=dict(pins)))


def in_format(current: Configuration, format: int) -> Configuration:
    """With another format of the data."""
    return _noted(current, changed(notes_of(current), format=format))


def with_shards(current: Configuration, shard_set: ShardSet) -> Configuration:
    """With another shard set."""
    notes = notes_of(current)
    pins = {shard: node for shard, node in notes.pinned.items() if not shard_set.is_removed(shard)}
    return _noted(current, changed(notes, shard_set=shard_set, pinned=pins))


def step_to_goal(current: Configuration, caught_up: Collection[NodeId]) -> Configuration | None:
    """The next configuration on the way to the goal; None if there is nothing to do, or not yet.

    Args:
        caught_up: the nodes that have everything that is committed.
    """
    notes = notes_of(current)
    if not notes.goal or current.is_joint:
        return None
    voters = tuple(NodeId(node) for node in sorted(notes.goal))
    if any(node not in current.voters and node not in caught_up for node in voters):
        return None
    return _checked(current, voters, (), _with(notes, notes.addresses, ()))


def numbered(current: Configuration, target: Configuration) -> Configuration:
    """A target with the next number, if it is one."""
    if target == current:
        return target
    notes = notes_of(target)
    return _noted(target, changed(notes, number=notes_of(current).number + 1), current.members())


def following(current: Configuration, leading: Configuration) -> Configuration | None:
    """The configuration by which a shard's group takes over the goal of the one that it follows.

    Args:
        leading: the other group's configuration; it has to be chosen.
    Returns: None if there is nothing to take over, or not yet.
    """
    other = notes_of(leading)
    if current.is_joint or leading.is_joint or notes_of(current).number == other.number:
        return None
    wanted = wanted_voters(leading)
    learners = tuple(sorted(wanted.difference(current.voters)))
    goal = () if wanted == {*current.voters} else wanted
    return _checked(current, current.voters, learners, changed(other, goal=sorted(goal)))


def has_followed(current: Configuration, leading: Configuration) -> bool:
    """Whether a shard's group has reached the goal of the one that it follows."""
    return (
        notes_of(current).number == notes_of(leading).number
        and not current.is_joint
        and not current.learners
        and {*current.voters} == wanted_voters(leading)
    )


def placement_of(configuration: Configuration) -> Placement:
    """The placement in the metadata group's configuration; every node has every shard if none is recorded."""
    return notes_of(configuration).placement or _NO_PLACEMENT


def wanted_members(configuration: Configuration) -> set[NodeId]:
    """The nodes that the cluster is to have, by the metadata group's configuration."""
    return {NodeId(node) for node in notes_of(configuration).goal or (*configuration.voters, *configuration.learners)}


def wanted_group(configuration: Configuration, shard: int) -> Configuration:
    """The voters and standing learners that a group is to have, by the metadata group's configuration."""
    placement, members = placement_of(configuration), wanted_members(configuration)
    observers = {node for node in members if node in placement.labels and placement.labels[node].is_observer}
    voters = members - observers
    listed = {NodeId(node) for node in placement.replicas.get(shard, ()) if node in members}
    if listed:
        # A witness cannot be a learner of the metadata group. In a shard it stands in for a missing replica.
        room = len(members) if shard == METADATA else max(0, placement.replication_factor - len(listed))
        voters = listed.union([node for node in configuration.witnesses if node in members][:room])
    learners = members if shard == METADATA else observers.difference(placement.leaving)
    return Configuration(
        voters=tuple(sorted(voters)),
        learners=tuple(sorted(learners - voters)),
        witnesses=tuple(node for node in configuration.witnesses if node in voters),
    )


def wanted_voters(configuration: Configuration) -> set[NodeId]:
    """The voters to be."""
    goal = notes_of(configuration).goal
    return {NodeId(node) for node in goal} if goal else {*configuration.voters}


def preferred_leader(configuration: Configuration, shard: int, *, is_spread: bool) -> NodeId | None:
    """Who shall lead a shard: whom somebody has named; or the first node, or the nodes in turn if spread.

    A lone shard stays where it was elected, and the metadata group follows it (`membership`).
    """
    able = _able_to_lead(configuration)
    named = notes_of(configuration).pinned.get(shard)
    if named is not None and named in able:
        return NodeId(named)
    shard_set = notes_of(configuration).shard_set
    if not able or shard == METADATA or (shard_set is not None and len(shard_set.shards) == 1):
        return None
    return able[_rank(configuration, shard) % len(able) if is_spread else 0]


def spread_pins(configuration: Configuration, shards: Collection[int]) -> dict[int, int]:
    """Who shall lead which of these shards so that every node leads about as many."""
    able = _able_to_lead(configuration)
    return {shard: int(able[_rank(configuration, shard) % len(able)]) for shard in shards if able}


def _rank(configuration: Configuration, shard: int) -> int:
    """How many shards have a lower number."""
    shard_set = notes_of(configuration).shard_set
    return shard - 1 if shard_set is None else bisect_left(shard_set.shards, shard)


def _able_to_lead(configuration: Configuration) -> list[NodeId]:
    drained_nodes = notes_of(configuration).drained
    return sorted(
        node for node in wanted_voters(configuration) if configuration.may_lead(node) and node not in drained_nodes
    )


def need_member(current: Configuration, node: NodeId) -> None:
    """Raises: ClientError."""
    if node not in current.members():
        raise ClientError(f"ERR node {node} is not a member of the cluster")


def _with(notes: Notes, addresses: Mapping[int, Address], goal: Collection[int]) -> Notes:
    return changed(notes, addresses=dict(addresses), goal=sorted(goal))


def _with_addresses(notes: Notes, new: Mapping[NodeId, Address]) -> dict[int, Address]:
    return {**notes.addresses, **{int(node): at for node, at in new.items()}}


def _checked(
    current: Configuration, voters: tuple[NodeId, ...], learners: tuple[NodeId, ...], notes: Notes
) -> Configuration:
    """Puts a target together.

    Raises: ClientError for one that can never be.
    """
    witnesses = tuple(node for node in current.witnesses if node in voters)
    target = Configuration(voters=voters, learners=learners, witnesses=witnesses)
    check_target(current, target)
    return _noted(target, notes, current.members())
