"""Who the members are, where they are, and who they are to become: targets of changes as pure functions.

Addresses, goals and drained nodes are the notes of the consensus configuration (`Configuration.notes`), so they are
chosen, stored, undone and part of snapshots together with the membership that they are about.

A *goal* is the set of nodes that a change asked for. It stays in the configuration until it is reached, so that
whoever leads drives it on: new voters begin as learners, and when all of them have caught up, they become voters in
one step or through one joint phase.

Commands and the planner change the metadata group, whose members are the cluster's. Its members and its placement say
what every group is to be (`wanted_group`). Each shard's group *follows*: it takes over what concerns it, and nothing
about other shards. The metadata group reaches its own goal last, once every shard has: so it says what was asked for
until all of it is done, whoever dies meanwhile, and a node that is no member of it any more is a member nowhere.
"""

from bisect import bisect_left
from collections.abc import Collection, Mapping
from functools import lru_cache

from makoredis.base.addresses import is_host
from makoredis.base.errors import ClientError
from makoredis.base.ids import NodeId
from makoredis.base.record import Wire, changed, field, wire_decoder, wire_encode
from makoredis.cluster.topology.shard_set import METADATA, SHARDS_MAX, ShardSet
from makoredis.consensus.membership import check_target
from makoredis.consensus.types import Configuration
from makoredis.placement.initial import with_new_shards
from makoredis.placement.model import Labels, Placement

Address = tuple[str, int]


class ShardNotes(Wire):
    """What one shard has taken over of the shard set and the placement. Fields are a file format."""

    set_version: int = 0
    rank: int | None = None
    """How many shards have a lower number; None: it is the only one."""
    leader: int = 0
    """Where the placement wants its leader; 0: nowhere in particular."""
    observers: list[int] = field(default_factory=list)
    """Its standing learners, and the new nodes that may turn out to be such: neither gets a vote."""
    awaited_voters: int = 0
    """A shard that one node has founded for several takes no write until it has had this many voters; then it is 0."""


NEVER_STARTED = ""
UNRECORDED = "?"
"""In place of a directory's id: a first member that has not voted yet, and one that may have before an upgrade."""


class Directory(Wire):
    """A member's data directory, and what its node has announced last. Fields are a file format."""

    id: str
    admitted: tuple[int, int] = (0, 0)
    """The number of the last recovery before it was recorded, and that entry's index. A later record is greater."""
    is_first: bool = False
    """Whether the node has been a member since the cluster was founded."""
    address: tuple[str, int] = ("", 0)
    """For peers."""
    client: tuple[str, int, int] = ("", 0, 0)
    """Host, port and TLS port."""

    @property
    def is_recorded(self) -> bool:
        return self.id not in (NEVER_STARTED, UNRECORDED)


class Notes(Wire):
    """What the cluster keeps beside its members. Fields are a file format: a new one goes last, with a default."""

    addresses: dict[int, tuple[str, int]] = field(default_factory=dict)
    """Where nodes listen for their peers. Sorted, so that equal notes have equal bytes."""
    goal: list[int] = field(default_factory=list)
    """The members to be, or a shard's voters to be; empty: the present ones."""
    drained: list[int] = field(default_factory=list)
    """Nodes that hand the leadership away as soon as another one can take it."""
    number: int = 0
    """Grows with every change. A shard's group has that of the last one that it has taken something over from."""
    pinned: dict[int, int] = field(default_factory=dict)
    """By shard, who shall lead it, if somebody has said so."""
    format: int = 1
    """The format of data that the cluster was founded with, or migrated to from format 2 (`storage.layout`)."""
    shard_set: ShardSet | None = None
    """Which shards there are; None: not recorded."""
    placement: Placement | None = None
    """Which nodes are to hold them; None: not recorded, so every node holds every shard."""
    goal_number: int = 0
    """Of the change that set the goal. Every shard takes that one over, whether or not it is concerned."""
    shard: ShardNotes | None = None
    """In a shard's configuration, in place of `shard_set` and `placement`."""
    last_node: int = 0
    """The highest id that a member has ever had."""
    cluster_id: str = ""
    """Random, from the first leader on: it tells clusters of the same name apart."""
    founding: int = 0
    """A checksum of the first placement, which each first member has computed from its own file; 0: unknown."""
    directories: dict[int, Directory] = field(default_factory=dict)
    """By member. One that was added has none until it has called."""
    lost: dict[int, int] = field(default_factory=dict)
    """By node, the number of the recovery that declared it lost. Its directories from before are refused."""
    level: int = 1
    """The feature level that the members have agreed on (`identity.levels`)."""


_NO_NOTES = Notes()
_NO_PLACEMENT = Placement()
_SHORT_NOTES_BYTES = 512
_decode_short = lru_cache(maxsize=2 * SHARDS_MAX)(wire_decoder(Notes))
_decode_long = lru_cache(maxsize=64)(wire_decoder(Notes))
"""Every tick looks at the same notes many times: each shard's, and a few long ones. Nobody changes the results."""


def notes_of(configuration: Configuration) -> Notes:
    """The notes of a configuration; empty ones if it has none."""
    encoded = configuration.notes
    if not encoded:
        return _NO_NOTES
    notes: Notes = _decode_short(encoded) if len(encoded) <= _SHORT_NOTES_BYTES else _decode_long(encoded)
    return notes


def set_version_of(configuration: Configuration) -> int:
    """The version of the shard set that a group's configuration was made for; 0: none."""
    notes = notes_of(configuration)
    if notes.shard is not None:
        return notes.shard.set_version
    return 0 if notes.shard_set is None else notes.shard_set.version


def located(configuration: Configuration, addresses: Mapping[int, Address], format: int = 1) -> Configuration:
    """With the addresses of its members, and the format in which they write."""
    return with_notes(configuration, Notes(dict(addresses), format=format))


def with_notes(configuration: Configuration, notes: Notes, leaving: Collection[NodeId] = ()) -> Configuration:
    """A configuration with notes about its members, and about those who leave, as they still have to be reached."""
    members = configuration.members()
    addresses = notes.addresses
    kept = changed(
        notes,
        addresses={int(node): addresses[node] for node in sorted(members.union(leaving)) if node in addresses},
        goal=sorted(notes.goal),
        drained=sorted(members.intersection(notes.drained)),
        pinned={shard: node for shard, node in sorted(notes.pinned.items()) if node in members},
        placement=notes.placement and notes.placement.among(members),
        directories={node: each for node, each in sorted(notes.directories.items()) if node in members},
    )
    return changed(configuration, notes=wire_encode(kept))


def added(current: Configuration, new: dict[NodeId, Address]) -> Configuration:
    """With more nodes: learners now, voters as soon as they have caught up. Repeating it corrects addresses.

    With a replication factor they stay learners, and the planner gives them replicas.
    """
    notes = notes_of(current)
    staying = wanted_members(current)
    has_goal = notes.goal or not (new.keys() <= staying or placement_of(current).replicas)
    goal = staying.union(new) if has_goal else ()
    return _with_learners(current, notes, new, goal)


def leaving(current: Configuration, node: NodeId) -> Configuration:
    """On the way to be without one node: it stays until the groups that follow this one have done without it.

    Raises: ClientError.
    """
    need_member(current, node)
    notes = notes_of(current)
    goal = wanted_members(current) - {node}
    _check_data_kept(current, goal)
    return with_notes(current, changed(notes, goal=sorted(goal)), current.members())


def replaced(current: Configuration, old: Collection[NodeId], new: dict[NodeId, Address]) -> Configuration:
    """On the way to other voters in one change: the new ones begin as learners, the old ones stay until they are done.

    Raises: ClientError.
    """
    notes = notes_of(current)
    if current.is_joint:
        raise ClientError("TRYAGAIN another membership change is in progress")
    placement = placement_of(current)
    # With a factor any member may hold shards, and the goal tells the new ones from them.
    present = current.members() if placement.replicas else frozenset(current.voters)
    for node in old:
        if node not in present:
            raise ClientError(f"ERR node {node} is not a voter of the cluster")
    for node in new:
        if node in present and not (placement.replicas and notes.goal):
            raise ClientError(f"ERR node {node} is already a voter; REPLACE can only add new nodes")
    goal = {*present, *_observers(current)}.difference(old).union(new)
    if notes.goal and set(notes.goal) != goal:
        raise ClientError("TRYAGAIN another membership change is in progress")
    _check_data_kept(current, goal)
    notes = changed(notes, placement=notes.placement and placement.replacing(sorted(old), sorted(new)))
    return _with_learners(current, notes, new, goal)


def drained(current: Configuration, node: NodeId, *, is_drained: bool) -> Configuration:
    """With a node that shall not lead, or may again.

    Raises: ClientError.
    """
    need_member(current, node)
    notes = notes_of(current)
    nodes = {*notes.drained, node} if is_drained else {*notes.drained} - {node}
    able = {*current.voters}.union(*placement_of(current).replicas.values())
    if is_drained and not able - {*current.witnesses} - nodes:
        raise ClientError("ERR no node would be left to lead; undrain or add a node first")
    return with_notes(current, changed(notes, drained=sorted(nodes)))


def pinned(current: Configuration, pins: Mapping[int, int]) -> Configuration:
    """With other wishes who shall lead which shard; the earlier ones are void."""
    notes = notes_of(current)
    return with_notes(current, changed(notes, pinned=dict(pins)))


def with_shards(current: Configuration, shard_set: ShardSet) -> Configuration:
    """With another shard set."""
    notes = notes_of(current)
    pins = {shard: node for shard, node in notes.pinned.items() if not shard_set.is_removed(shard)}
    placement = notes.placement and notes.placement.without_shards(shard_set.is_removed)
    return with_notes(current, changed(notes, shard_set=shard_set, pinned=pins, placement=placement))


def with_placement(current: Configuration, placement: Placement) -> Configuration:
    """With another placement. What it says of nodes that are not members is dropped."""
    if not placement.replication_factor:
        placement = changed(placement, replicas={})  # the factor was taken out of the files: all nodes hold all again
    return with_notes(current, changed(notes_of(current), placement=placement))


def without_repair(current: Configuration, node: NodeId) -> Configuration:
    """Returns the configuration without the record of a node's repair."""
    placement = placement_of(current)
    if node not in placement.repairs:
        return current
    repairs = {other: repair for other, repair in placement.repairs.items() if other != node}
    return with_placement(current, changed(placement, repairs=repairs))


def completed(
    current: Configuration, target: Configuration, labels: Mapping[NodeId, Labels], down: Collection[NodeId]
) -> Configuration:
    """A target whose placement covers its new members and new shards.

    Args:
        labels: for members whose labels are not recorded, as far as they are known.
        down: nodes that should not found a shard.
    Raises: ClientError if a new shard needs a node that is being replaced, or could not elect its first leader.
    """
    notes = notes_of(target)
    placement, known = placement_of(target), notes.shard_set
    if known is None or target == current:
        return target
    storing = {int(node): each for node, each in labels.items() if node not in target.witnesses}
    placement = changed(placement, labels={**storing, **placement.labels}).among(target.members())
    if known.founding and placement.replicas and known.version > set_version_of(current):  # founders never change
        outgoing = target.members() - wanted_members(target)
        placement = with_new_shards(placement, known.founding, {*down, *outgoing})
        if any(outgoing.intersection(placement.replicas[shard]) for shard in known.founding):
            raise ClientError("TRYAGAIN a node is being replaced, and the others are too few for a new shard")
        placed = with_placement(target, placement)
        known = changed(known, placed={shard: [*wanted_group(placed, shard).voters] for shard in known.founding})
        if any(2 * len({*voters} - {*down}) <= len(voters) for voters in known.placed.values()):
            raise ClientError("TRYAGAIN too many nodes are down for a new shard to have a majority")
    if (placement, known) == (notes.placement, notes.shard_set):
        return target
    return with_notes(target, changed(notes, placement=placement, shard_set=known))


def step_to_goal(
    current: Configuration, caught_up: Collection[NodeId], *, is_last: bool = True
) -> Configuration | None:
    """The next configuration on the way to the wanted voters; None if there is nothing to do, or not yet.

    Args:
        caught_up: the nodes that have everything that is committed.
        is_last: False keeps the goal and the nodes that leave, as learners.
    """
    notes, wanted = notes_of(current), wanted_voters(current)
    if current.is_joint or not ((notes.goal and is_last) or wanted != {*current.voters}):
        return None
    barred = _unlabelled(current) if notes.shard is None else notes.shard.observers
    if any(node not in caught_up or node in barred for node in wanted.difference(current.voters)):
        return None
    standing = wanted_members(current) if notes.shard is None else {NodeId(node) for node in notes.shard.observers}
    if not is_last:
        standing |= current.members().difference(current.witnesses)
    notes = _awaiting(changed(notes, goal=[] if is_last else notes.goal), awaited_voters(current), len(wanted))
    return _checked(current, tuple(sorted(wanted)), tuple(sorted(standing - wanted)), notes)


def numbered(current: Configuration, target: Configuration) -> Configuration:
    """A target with the next number, if it is one."""
    if target == current:
        return target
    before, notes = notes_of(current), notes_of(target)
    number = before.number + 1
    goal_number = number if notes.goal and notes.goal != before.goal else before.goal_number
    last_node = max((before.last_node, *current.members(), *target.members()))
    notes = changed(notes, number=number, goal_number=goal_number, last_node=last_node)
    return with_notes(target, notes, current.members())


def awaited_voters(configuration: Configuration) -> int:
    """Returns how many voters a new shard needs before its first write; 0 once it has had them."""
    own = notes_of(configuration).shard
    return 0 if own is None else own.awaited_voters


def _awaiting(notes: Notes, awaited: int, voters: int) -> Notes:
    """Returns the notes of a group that has `voters`, and takes no write before it has had `awaited`."""
    return changed(notes, shard=notes.shard and changed(notes.shard, awaited_voters=awaited if voters < awaited else 0))


def first_group(cluster: Configuration, shard: int, awaited: int = 0) -> Configuration:
    """What a group of a new cluster begins with.

    Args:
        cluster: all first members as voters, with the metadata group's notes.
        awaited: see `ShardNotes.awaited_voters`.
    """
    wanted = wanted_group(cluster, shard)
    notes = notes_of(cluster) if shard == METADATA else _shard_notes(cluster, shard, wanted)
    return with_notes(wanted, _awaiting(notes, awaited, len(wanted.voters)))


@lru_cache(maxsize=SHARDS_MAX)  # every tick asks for each shard that is led here
def following(current: Configuration, leading: Configuration, shard: int) -> Configuration | None:
    """The configuration by which a shard's group takes over what the metadata group wants of it.

    Args:
        leading: the metadata group's configuration; it has to be committed.
    Returns: None if there is nothing to take over, or not yet.
    """
    own, other = notes_of(current), notes_of(leading)
    if current.is_joint or leading.is_joint or own.number >= other.number:
        return None
    wanted = wanted_group(leading, shard)
    voters = {node for node in wanted.voters if node not in wanted.witnesses or node in current.voters}
    learners = tuple(sorted(voters.union(wanted.learners).difference(current.voters)))
    goal = [] if voters == {*current.voters} else sorted(voters)
    awaited = awaited_voters(current)
    awaited = min(awaited, placement_of(leading).replication_factor or awaited)  # the operator may ask for fewer
    notes = _awaiting(_shard_notes(leading, shard, wanted), awaited, len(current.voters))
    target = _checked(current, current.voters, learners, changed(notes, goal=goal))
    new = notes_of(target)
    is_same = (
        learners == current.learners
        and changed(new, number=own.number, addresses=own.addresses) == own
        and new.addresses.items() <= own.addresses.items()
    )
    return None if is_same and own.number >= goal_number(leading) else target


def _shard_notes(cluster: Configuration, shard: int, wanted: Configuration) -> Notes:
    notes = notes_of(cluster)
    leader = placement_of(cluster).leaders.get(shard, 0)
    observers = sorted(wanted.members().intersection(_unlabelled(cluster)).union(wanted.learners))
    return Notes(
        notes.addresses,
        drained=notes.drained,
        number=notes.number,
        pinned={shard: notes.pinned[shard]} if shard in notes.pinned else {},
        format=notes.format,
        shard=ShardNotes(set_version_of(cluster), _rank(cluster, shard), leader, [*observers]),
    )


def goal_number(configuration: Configuration) -> int:
    """The change that every shard has to follow before the metadata group reaches its goal; 0 if it has no goal."""
    notes = notes_of(configuration)
    return (notes.goal_number or notes.number) if notes.goal else 0


def has_followed(current: Configuration, leading: Configuration, shard: int) -> bool:
    """Whether a shard's group has reached the metadata group's goal. A placed shard may still be moving."""
    notes = notes_of(current)
    if notes.number < goal_number(leading) or current.is_joint or leading.is_joint:
        return False
    if shard in placement_of(leading).replicas:
        return current.members() <= wanted_members(leading)
    return not notes.goal and following(current, leading, shard) is None


def placement_of(configuration: Configuration) -> Placement:
    """The placement in the metadata group's configuration; every node has every shard if none is recorded."""
    return notes_of(configuration).placement or _NO_PLACEMENT


def wanted_members(configuration: Configuration) -> set[NodeId]:
    """The nodes that the cluster is to have, by the metadata group's configuration."""
    return {NodeId(node) for node in notes_of(configuration).goal or (*configuration.voters, *configuration.learners)}


def wanted_group(configuration: Configuration, shard: int) -> Configuration:
    """The voters and standing learners that a group is to have, by the metadata group's configuration."""
    placement, members = placement_of(configuration), wanted_members(configuration)
    observers = members.intersection(_observers(configuration))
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
    """A group's voters to be, by its own configuration."""
    notes = notes_of(configuration)
    if notes.placement is not None:
        return {*wanted_group(configuration, METADATA).voters}
    return {NodeId(node) for node in notes.goal or configuration.voters}


def _observers(configuration: Configuration) -> list[NodeId]:
    return [NodeId(node) for node, each in placement_of(configuration).labels.items() if each.is_observer]


def _unlabelled(configuration: Configuration) -> list[NodeId]:
    """New members that have yet to report whether they are observers."""
    placement = notes_of(configuration).placement
    return [] if placement is None else [node for node in configuration.learners if node not in placement.labels]


def _check_data_kept(current: Configuration, goal: set[NodeId]) -> None:
    if not goal.difference(current.witnesses, _observers(current)):
        raise ClientError("ERR no node would be left to store the data; add a node first")


def preferred_leader(configuration: Configuration, shard: int, *, is_spread: bool) -> NodeId | None:
    """A group's preferred leader: the operator's or the placement's choice, else the first node or each in turn.

    A lone shard stays where it was elected, and the metadata group follows it (`membership`).
    """
    able, notes = _able_to_lead(configuration), notes_of(configuration)
    placed = placement_of(configuration).leaders.get(shard, 0) if notes.shard is None else notes.shard.leader
    for named in (notes.pinned.get(shard, 0), placed):
        if named in able:
            return NodeId(named)
    rank = _rank(configuration, shard)
    if placed or not able or shard == METADATA or rank is None:
        return None
    return able[rank % len(able) if is_spread else 0]


def spread_pins(configuration: Configuration, shards: Collection[int]) -> dict[int, int]:
    """Pins for these shards, so that every node leads about as many. Placed shards need no pin."""
    able, placed = _able_to_lead(configuration), placement_of(configuration).replicas
    ranks = {shard: _rank(configuration, shard) or 0 for shard in shards if able and shard not in placed}
    return {shard: int(able[rank % len(able)]) for shard, rank in ranks.items()}


def _rank(configuration: Configuration, shard: int) -> int | None:
    """See `ShardNotes.rank`."""
    notes = notes_of(configuration)
    if notes.shard is not None:
        return notes.shard.rank
    if notes.shard_set is None:
        return shard - 1
    return None if len(notes.shard_set.shards) == 1 else bisect_left(notes.shard_set.shards, shard)


def _able_to_lead(configuration: Configuration) -> list[NodeId]:
    drained_nodes = notes_of(configuration).drained
    return sorted(
        node for node in wanted_voters(configuration) if configuration.may_lead(node) and node not in drained_nodes
    )


def need_member(current: Configuration, node: NodeId) -> None:
    """Raises: ClientError."""
    if node not in current.members():
        raise ClientError(f"ERR node {node} is not a member of the cluster")


def _with_learners(
    current: Configuration, notes: Notes, new: Mapping[NodeId, Address], goal: Collection[int]
) -> Configuration:
    """With a goal and the addresses of these nodes; those of them that have no vote are learners."""
    for host, _ in new.values():
        if not is_host(host):
            raise ClientError(f"ERR {host[:128]!a} is not a host name or an IP address; write host:peer-port")
    learners = tuple(sorted({*current.learners, *(node for node in new if not current.votes(node))}))
    addresses = {**notes.addresses, **{int(node): at for node, at in new.items()}}
    return _checked(current, current.voters, learners, changed(notes, addresses=addresses, goal=sorted(goal)))


def _checked(
    current: Configuration, voters: tuple[NodeId, ...], learners: tuple[NodeId, ...], notes: Notes
) -> Configuration:
    """Puts a target together.

    Raises: ClientError for one that can never be.
    """
    witnesses = tuple(node for node in current.witnesses if node in voters)
    target = Configuration(voters=voters, learners=learners, witnesses=witnesses)
    check_target(current, target)
    return with_notes(target, notes, current.members())
