"""MAKO: the cluster's own commands: who is a member, who leads, and how far everybody is.

Changes are made by the leader; another node forwards them to it. A change is answered when its configuration is chosen,
and a removal when it is complete. Repeating a change that has taken place does nothing, so a command whose answer was
lost can simply be sent again.
"""

from collections import Counter
from collections.abc import Callable, Sequence
from dataclasses import replace
from functools import partial
from typing import TYPE_CHECKING

from makoredis.base.addresses import address_text, read_address
from makoredis.base.config import checked_key
from makoredis.base.errors import Busy, ClientError, NotLeader, printable
from makoredis.base.ids import NODE_ID_MAX, NodeId, ShardId
from makoredis.base.levels import LEVEL_MAX, LOGGED_FILES
from makoredis.base.record import changed
from makoredis.cluster.topology.members import (
    Address,
    added,
    drained,
    leaving,
    need_member,
    notes_of,
    pinned,
    placement_of,
    replaced,
    spread_pins,
    wanted_group,
    wanted_members,
    with_placement,
    with_shards,
    without_repair,
)
from makoredis.cluster.topology.reports import group_name, is_committed
from makoredis.cluster.topology.shard_set import METADATA, ShardSet, draining, grown
from makoredis.commands.arguments import SYNTAX_ERROR, unsigned
from makoredis.consensus.core import ChangeRefused, Status
from makoredis.consensus.types import Configuration
from makoredis.placement.model import SETTABLE, Placement
from makoredis.placement.planner import check_drop, check_removal, even_leaders, healing, outlook, plan
from makoredis.server.commands.replication import users_to_compare
from makoredis.server.info.cluster import reaches
from makoredis.server.info.node_state import member_status
from makoredis.server.info.placement import PlacementView, leavers
from makoredis.server.info.shards import shards_status
from makoredis.server.info.versions import Versions
from makoredis.server.lookup.routes import NO_REPLY, session_command
from makoredis.server.sessions.client import Client
from makoredis.server.sessions.session import Session
from makoredis.server.state.takeovers import PROCESS_PREFIX, problem_of, takeovers_of
from makoredis.server.state.topology import shown_mode
from makoredis.storage.disk import Durability
from resp.encode import encode
from resp.replies import OK, Map, Reply

if TYPE_CHECKING:
    from makoredis.server.server import Server

_PROGRESS = b"PROGRESS"
"""The option of MAKO REMOVE with which a client's node polls the metadata leader."""


@session_command("MAKO|STATUS", "Returns the members of the cluster, their roles and their replication lag.")
def mako_status(server: "Server", session: Client, *options: bytes) -> Reply:
    if len(options) == 1 and options[0].upper() == b"USERS":
        return users_to_compare(server, session)
    if options and (len(options) > 1 or options[0].upper() != b"LOCAL"):
        raise SYNTAX_ERROR
    main = server.node.main_group()
    if not options and isinstance(session, Session) and reaches(server, main.leader):
        server.metadata.administer(session, main.shard, [b"MAKO", b"STATUS"], is_change=False)
        return NO_REPLY
    return local_status(server)


def local_status(server: "Server") -> Map:
    """MAKO STATUS LOCAL."""
    status, main = server.node.metadata.core.status(), server.node.main_group().core.status()
    # The members are the metadata group's, which reaches a goal last. Their progress is that of the main group.
    shown = replace(main, configuration=status.configuration)
    addresses = server.node.membership.addresses(status.configuration)
    clients, with_tls = _own_addresses(server, has_tls=False), _own_addresses(server, has_tls=True)
    notes, view = notes_of(status.configuration), PlacementView(server)
    versions = Versions(server.node)
    outdated = [f"{text}: restart it with this version" for text in server.archives.outdated(server.node.levels.active)]
    nodes: list[Reply] = []
    for node in sorted(status.configuration.members()):
        seen = shown if node in main.peers or node not in status.peers else replace(status, leader=main.leader)
        places = (addresses.get(node), clients.get(node), with_tls.get(node))
        nodes.append(_node_status(server, seen, view, versions, node, places))
    return Map(
        [
            (b"cluster", server.node.settings.cluster.encode()),
            (b"cluster_id", server.node.identity.cluster_id.encode()),
            (b"answered_by", status.node),
            (b"leader", main.leader),
            (b"term", main.term),
            (b"commit_index", main.commit_index),
            (b"configuration_index", status.configuration_index),
            (b"is_changing", int(not is_committed(status) or bool(leavers(status.configuration)))),
            (b"is_committed", int(is_committed(status))),
            (b"goal", notes.goal),
            (b"nodes", nodes),
            (b"shards", shards_status(server)),
            (b"warnings", [text.encode() for text in (versions.reminder(), *outdated) if text]),
            (b"shard_set", None if notes.shard_set is None else _set_status(notes.shard_set)),
            (b"placement", view.status()),
            *versions.cluster_status(),
            *server.archives.status(),
            (b"standby", server.standby.status()),
            (b"unfinished_copies", [problem_of(each).encode() for each in server.conditions.copies()]),
            (b"takeovers", [each.source.encode() for each in takeovers_of(server.settings.local.takeovers())]),
            (b"takeover_processes", _takeover_processes(server)),
            (b"shows_cluster", shown_mode(server.node, server.config).encode()),
            (b"stated_parameters", [*server.settings.local.stated_parameters()]),
        ]
    )


@session_command("MAKO|HEALTH", "Returns whether the cluster is healthy, degraded or unavailable, and why.")
def mako_health(server: "Server", session: Session) -> Reply:
    if server.reporter is None:
        raise ClientError("ERR this node keeps no reports on the cluster")
    server.clients.waits.hold(session)
    may_read = session.user is None or session.user.reads_every_key()
    server.reporter.judge_health(
        lambda verdict: server.clients.reply(session, encode(verdict, session.protocol)),
        names_keys=may_read and server.admission.shows_secrets(session),
    )
    return NO_REPLY


def _own_addresses(server: "Server", *, has_tls: bool) -> dict[NodeId, Address]:
    """Where a tool reaches each node. Workers share their client port, so theirs is the port for cluster clients."""
    shared, own = server.node.client_addresses(has_tls=has_tls), server.node.cluster_client_addresses(has_tls=has_tls)
    counts = Counter(shared.values())
    return {node: own[node] if counts[address] > 1 else address for node, address in shared.items()}


def _takeover_processes(server: "Server") -> list[Reply]:
    """Returns the names under which processes of `makoredis follow` are connected to this node."""
    sessions = server.clients.by_id.values() if server.settings.local.takeovers() else ()
    return [each.name for each in sessions if each.name.startswith(PROCESS_PREFIX)]


def _set_status(known: ShardSet) -> Map:
    return Map(
        [
            (b"version", known.version),
            (b"shards", known.shards),
            (b"next", known.last + 1),
            (b"adding", known.founding),
            (b"removing", known.leaving or None),
        ]
    )


def _node_status(
    server: "Server",
    status: Status,
    view: PlacementView,
    versions: Versions,
    node: NodeId,
    addresses: tuple[Address | None, ...],
) -> Map:
    """
    Args:
        addresses: for peers, for clients, and for clients that speak TLS.
    """
    address, client, with_tls = addresses
    member, clocks = member_status(status, node), server.node.clocks
    return Map(
        [
            (b"id", node),
            (b"role", (member.role == b"learner" and view.standing_role(node)) or member.role),
            (b"drained", int(node in notes_of(status.configuration).drained)),
            (b"client_address", _address_text(client)),
            (b"client_tls_address", _address_text(None if with_tls == client else with_tls)),
            (b"peer_address", _address_text(address)),
            (b"live", member.live),
            (b"state", member.state),
            (b"match_index", member.match_index),
            (b"lag", member.lag),
            (b"clock_offset_us", clocks.offsets_us.get(node)),
            (b"clock_refused", int(node in clocks.ahead)),
            (b"zone", server.node.zone_of(node).encode() or None),
            *view.node(node),
            *versions.node_status(node),
        ]
    )


@session_command("MAKO|ADD", "Adds a node to the cluster, or corrects the address of a member.")
def mako_add(server: "Server", session: Client, id: bytes, address: bytes) -> Reply:
    node, at = _node_id(id), _address(address)

    def target_of(current: Configuration) -> Configuration:
        _check_move(server, current, node, at)
        placement = placement_of(current)
        if node in placement.leaving:  # the removal is called off
            staying = changed(placement, leaving=[each for each in placement.leaving if each != node])
            current = with_placement(current, staying)
        return added(current, {node: at})

    return _change(server, session, [b"MAKO", b"ADD", id, address], target_of)


def _check_move(server: "Server", current: Configuration, node: NodeId, address: Address) -> None:
    """Raises: ClientError for another address of a member that answers at the one it has: nobody would reach it, and
    without a majority that is reached there is no way to say that it was a slip."""
    known = server.node.membership.addresses(current).get(node)
    answers = node in _answering(server)
    if answers and known is not None and address not in (known, server.node.listens_at(node)):
        raise ClientError(
            f"ERR node {node} is a member and is running at {address_text(*known)}; stop it before changing its address"
        )


def _answering(server: "Server") -> set[NodeId]:
    """This node, and those of the others that are there."""
    status = server.node.metadata.core.status()
    others = {node for node, peer in status.peers.items() if peer.is_live or server.node.is_connected(node)}
    return {status.node, *others}


@session_command("MAKO|REMOVE", "Removes a node from the cluster, and replies when it is no member any more.")
def mako_remove(server: "Server", session: Client, id: bytes, *options: bytes) -> Reply:
    node, argv, option = _node_id(id), [b"MAKO", b"REMOVE", id], b" ".join(options).upper()
    if not isinstance(session, Session) and option == _PROGRESS:
        return _removal_progress(server.node.metadata.core.status(), node)
    if options and option != b"NOWAIT":
        raise SYNTAX_ERROR
    if options or not isinstance(session, Session):
        return _change(server, session, argv, lambda current: _without(server, current, node))
    _need_cluster(server)

    def ask_for_progress() -> bool:
        if session.closed_reason is None:
            is_done = encode(OK, session.protocol).__eq__
            administer(session, METADATA, [*argv, _PROGRESS], is_change=False, then=ask_later, is_final=is_done)
            if session.request.errand is not None:
                session.request.errand.follows_commit = True  # a timeout must not say that nothing was executed
        return True

    administer, ask_later = server.metadata.administer, partial(server.polls.add, ask_for_progress)
    administer(session, METADATA, argv, is_change=True, then=ask_later)
    return NO_REPLY


def _removal_progress(status: Status, node: NodeId) -> Reply:
    """At the metadata leader: OK once the node is gone, and null until then. Raises: ClientError."""
    if not is_committed(status) or node in leavers(status.configuration):
        return None
    if node in status.configuration.members():
        raise ClientError(f"ERR the removal of node {node} was cancelled")
    return OK


def _without(server: "Server", current: Configuration, node: NodeId) -> Configuration:
    current = without_repair(current, node)
    placement = placement_of(current)
    if node not in current.members() or node in placement.leaving:
        return current
    if placement.replication_factor and node not in current.witnesses:
        check_removal(server.node.balancer.cluster(current), node)
        return with_placement(current, changed(placement, leaving=sorted([*placement.leaving, node])))
    _check_majority(server, current, node)
    check_drop(server.node.balancer.cluster(current), node, wanted_members(current))
    return leaving(current, node)


def _check_majority(server: "Server", current: Configuration, node: NodeId) -> None:
    """Raises: ClientError where those who are left and answer would not be a majority: nothing could be changed any
    more until one of the others is back."""
    left = {each for each in current.voters if each != node}
    answering = left & _answering(server)
    if node in current.voters and left and 2 * len(answering) <= len(left):
        missing = ", ".join(str(each) for each in sorted(left - answering))
        raise ClientError(
            f"ERR without node {node} there would be no majority: of the {len(left)} remaining voters, these are down: "
            f"{missing}; start or remove them first"
        )


@session_command("MAKO|REPLACE", "Replaces voters of the cluster by other nodes, in one change.")
def mako_replace(server: "Server", session: Client, *words: bytes) -> Reply:
    old, new = _split_replacement(words)
    argv = [b"MAKO", b"REPLACE", *words]
    return _change(server, session, argv, lambda current: _with_others(current, old, new))


def _with_others(current: Configuration, old: list[NodeId], new: dict[NodeId, Address]) -> Configuration:
    full_members = current.members() if placement_of(current).replication_factor else set(current.voters)
    is_done = not current.members() & set(old) and new.keys() <= full_members
    return current if is_done else replaced(current, old, new)


def _split_replacement(words: Sequence[bytes]) -> tuple[list[NodeId], dict[NodeId, Address]]:
    """`1 2 3 4=host:port 5=host:port`: what has no address goes, what has one comes."""
    old = [_node_id(word) for word in words if b"=" not in word]
    new = {}
    for word in words:
        if b"=" in word:
            id, _, address = word.partition(b"=")
            new[_node_id(id)] = _address(address)
    if not old or not new or new.keys() & set(old):
        raise ClientError("ERR REPLACE needs at least one id to remove and one id=host:peer-port to add")
    return old, new


@session_command("MAKO|TRANSFER", "Transfers leadership to a node.")
def mako_transfer(server: "Server", session: Client, id: bytes, *shard: bytes) -> Reply:
    _need_cluster(server)
    node = _node_id(id)
    argv = [b"MAKO", b"TRANSFER", id, *shard]
    numbers, members = server.node.shards.slots.set.replicated(), server.node.metadata.core.status().configuration
    main = numbers[0] if len(numbers) == 1 else METADATA
    if shard or main in notes_of(members).pinned or _has_preference(server):
        shards = _shard_numbers(server, shard) if shard else [main]
        return _change(server, session, argv, lambda current: _led_by(current, node, shards))
    if isinstance(session, Session):
        server.metadata.administer(session, main, argv, is_change=True)
        return NO_REPLY
    group = server.node.main_group()
    peer = group.core.status().peers.get(node)
    if node != server.node.settings.id:
        _led_by(members, node, [main])
        if peer is None or not (peer.is_live and peer.is_caught_up):
            raise ClientError(f"ERR node {node} cannot lead: it is not caught up")  # makoctl reads the end
    _try(lambda: group.transfer_leadership(node))
    return OK


def _has_preference(server: "Server") -> bool:
    """Whether the planner would undo a transfer that pins nothing."""
    preference = server.node.balancer.preference(placement_of(server.node.metadata.core.status().configuration))
    return bool(preference.region or preference.node)


def _led_by(current: Configuration, node: NodeId, shards: list[ShardId]) -> Configuration:
    """With those of these groups pinned to a node that it votes in. Raises: ClientError if it may lead none."""
    notes = notes_of(current)
    need_member(current, node)
    if node in notes.drained:
        raise ClientError(f"ERR node {node} cannot lead: it is drained; run MAKO UNDRAIN {node} first")
    pins = {int(shard): int(node) for shard in shards if wanted_group(current, shard).may_lead(node)}
    if not pins and len(shards) == 1 and placement_of(current).replicas:
        voters = ", ".join(map(str, wanted_group(current, shards[0]).voters))
        raise ClientError(f"ERR node {node} may not lead {group_name(shards[0])}, whose voters are {voters}")
    if not pins:
        raise ClientError(f"ERR node {node} may not lead: it is a witness or not a voter")
    return pinned(current, {**notes.pinned, **pins})


def _shard_numbers(server: "Server", words: Sequence[bytes]) -> list[ShardId]:
    """`SHARD <number> | ALL`. Raises: ClientError."""
    shards = server.node.shards.slots.set.replicated()
    if len(words) != 2 or words[0].upper() != b"SHARD":
        raise SYNTAX_ERROR
    if words[1].upper() == b"ALL":
        return shards
    if unsigned(words[1]) not in shards:
        raise ClientError(f"ERR there is no shard '{printable(words[1][:64])}'; MAKO STATUS lists the shards")
    return [ShardId(int(words[1]))]


@session_command("MAKO|SPREAD", "Spreads the shard leaders evenly over the nodes.")
def mako_spread(server: "Server", session: Client) -> Reply:
    balancer, shards = server.node.balancer, server.node.shards.slots.set.replicated()

    def target_of(current: Configuration) -> Configuration:
        if placement_of(current).replication_factor or _has_preference(server):
            cluster = balancer.cluster(pinned(current, {}))
            return balancer.ordering(pinned(current, {}), cluster, even_leaders(cluster))
        is_automatic = server.node.settings.spreads_leaders or len(shards) == 1
        return pinned(current, spread_pins(current, () if is_automatic else [int(shard) for shard in shards]))

    return _change(server, session, [b"MAKO", b"SPREAD"], target_of)


@session_command("MAKO|PLAN", "Returns the replica moves in progress and the steps that the planner would take.")
def mako_plan(server: "Server", session: Client, *options: bytes) -> Reply:
    if options and (len(options) > 1 or options[0].upper() != b"NEXT"):
        raise SYNTAX_ERROR
    _need_cluster(server)
    if isinstance(session, Session):
        server.metadata.administer(session, METADATA, [b"MAKO", b"PLAN", *options], is_change=False)
        return NO_REPLY
    view = PlacementView(server)
    cluster = view.cluster
    due = plan(cluster)
    balancing = replace(cluster, placement=changed(cluster.placement, is_balancing=True))
    steps, later = (due, []) if options else (outlook(balancing)[0], healing(balancing))
    return view.plan(steps, later, is_at_rest=not due and server.node.balancer.knows_every_node())


@session_command("MAKO|BALANCER", "Starts or stops the automatic balancing and healing of replicas.")
def mako_balancer(server: "Server", session: Client, state: bytes) -> Reply:
    if state.upper() not in (b"ON", b"OFF"):
        raise ClientError("ERR syntax error, MAKO BALANCER ON|OFF")

    def target_of(current: Configuration) -> Configuration:
        return with_placement(current, changed(placement_of(current), is_balancing=state.upper() == b"ON"))

    return _change(server, session, [b"MAKO", b"BALANCER", state], target_of)


@session_command("MAKO|SET", "Changes the replication factor, or another key of the placement, in the running cluster.")
def mako_set(server: "Server", session: Client, name: bytes, text: bytes) -> Reply:
    key = _settable(name)
    value = _setting(key, text)

    def target_of(current: Configuration) -> Configuration:
        placement = server.node.balancer.cluster(current).placement
        _check_setting(placement, key, value)
        return _overridden(server, current, {**placement.overrides, key: value})

    return _change(server, session, [b"MAKO", b"SET", name, text], target_of)


@session_command("MAKO|UNSET", "Returns a key that MAKO SET has changed to the value in the nodes' files.")
def mako_unset(server: "Server", session: Client, name: bytes) -> Reply:
    key = _settable(name)

    def target_of(current: Configuration) -> Configuration:
        overrides = placement_of(current).overrides
        return _overridden(server, current, {other: value for other, value in overrides.items() if other != key})

    return _change(server, session, [b"MAKO", b"UNSET", name], target_of)


def _settable(name: bytes) -> str:
    key = name.decode("latin-1").lower().replace("-", "_")
    if key not in SETTABLE:
        raise ClientError(f"ERR '{printable(name[:64])}' is not one of: {', '.join(SETTABLE)}")
    return key


def _setting(key: str, text: bytes) -> int | str:
    """A value as the file takes it, but a node is named by its id. Raises: ClientError."""
    if key == "preferred_leader":
        return 0 if text in (b"", b"0") else int(_node_id(text))
    try:
        value: int | str = checked_key(key, printable(text[:128]))
    except ValueError as error:
        raise ClientError(f"ERR {error}") from None
    return value


def _check_setting(placement: Placement, key: str, value: int | str) -> None:
    """Raises: ClientError for a value that does not fit the members."""
    able = {node: labels for node, labels in placement.labels.items() if not labels.is_observer}
    if key == "preferred_leader" and value and value not in able:
        raise ClientError(f"ERR node {value} cannot lead; these can: {', '.join(map(str, able))}")
    if key == "leader_region" and value and all(labels.region != value for labels in able.values()):
        raise ClientError(f"ERR no node that can lead has region '{value}'")
    machines = [labels.machine for labels in able.values() if labels.machine]
    if key == "replication_factor" and not value and len(machines) > len({*machines}):
        raise ClientError("ERR nodes that share a machine, such as workers, need a replication factor")


def _overridden(server: "Server", current: Configuration, overrides: dict[str, int | str]) -> Configuration:
    """With these values in place of the files', and with the factor that follows from them."""
    placement, balancer = placement_of(current), server.node.balancer
    if overrides == placement.overrides:
        return current
    target = with_placement(current, changed(placement, overrides=dict(sorted(overrides.items()))))
    cluster = balancer.cluster(target)
    if overrides.get("replication_factor") and not cluster.placement.replication_factor:
        raise ClientError("TRYAGAIN another membership change is in progress")
    return balancer.ordering(target, cluster, [])


@session_command("MAKO|PROMOTE", "Makes an observer a voter.")
def mako_promote(server: "Server", session: Client, id: bytes) -> Reply:
    node, balancer = _node_id(id), server.node.balancer

    def target_of(current: Configuration) -> Configuration:
        need_member(current, node)
        cluster = balancer.cluster(current)
        if node in current.witnesses:
            raise ClientError(f"ERR node {node} is a witness, not an observer")
        if node not in cluster.placement.labels or not cluster.placement.labels[node].is_observer:
            return current
        if node in cluster.down:
            raise ClientError(f"ERR node {node} is down; start it first")
        return balancer.ordering(current, cluster, plan(cluster, promoted=node))

    return _change(server, session, [b"MAKO", b"PROMOTE", id], target_of)


@session_command("MAKO|ADDSHARD", "Adds a shard without slots to the running cluster.")
def mako_addshard(server: "Server", session: Session, word: bytes) -> Reply:
    def target_of(known: ShardSet, current: Configuration, shard: int) -> ShardSet:
        if known.accepts_slots(shard):
            return known
        if shard != known.last + 1:
            raise ClientError(f"ERR the next shard is number {known.last + 1}; shard numbers are not reused")
        return grown(known, shard, current)

    return _change_shards(server, session, [b"MAKO", b"ADDSHARD", word], target_of)


@session_command("MAKO|REMOVESHARD", "Moves the slots of a shard to the others, and then removes it.")
def mako_removeshard(server: "Server", session: Session, word: bytes) -> Reply:
    def target_of(known: ShardSet, current: Configuration, shard: int) -> ShardSet:
        if not 1 <= shard <= known.last:
            raise ClientError(f"ERR there is no shard '{shard}'; MAKO STATUS lists the shards")
        return draining(known, shard) if known.accepts_slots(shard) else known

    return _change_shards(server, session, [b"MAKO", b"REMOVESHARD", word], target_of)


def _change_shards(
    server: "Server", session: Client, argv: list[bytes], target_of: Callable[[ShardSet, Configuration, int], ShardSet]
) -> Reply:
    """Begins a change of the shard set, for the shard that the last word names. `cluster.membership.resizing` finishes
    it."""
    if server.node.durability is Durability.MEMORY:
        raise ClientError("ERR durability 'memory' allows only one shard; restart with 'interval' or 'sync'")
    if not argv[-1].isdigit() or len(argv[-1]) > 9:
        raise ClientError(f"ERR '{printable(argv[-1][:64])}' is not the number of a shard")

    def with_target(current: Configuration) -> Configuration:
        known = notes_of(current).shard_set
        if known is None:
            raise ClientError("TRYAGAIN shards can be added and removed once every member runs this version")
        return with_shards(current, target_of(known, current, int(argv[-1])))

    return _propose(server, session, argv, with_target)


@session_command("MAKO|DRAIN", "Moves all leadership off a node until it is undrained.")
def mako_drain(server: "Server", session: Client, *ids: bytes) -> Reply:
    node = _this_or(server, ids)
    argv = [b"MAKO", b"DRAIN", b"%d" % node]

    def target_of(current: Configuration) -> Configuration:
        target = drained(current, node, is_drained=True)
        for shard, nodes in placement_of(current).replicas.items():
            if node in nodes and {*nodes} <= {*notes_of(target).drained}:
                raise ClientError(f"ERR no node would be left to lead {group_name(ShardId(shard))}")
        return target

    return _change(server, session, argv, target_of)


@session_command("MAKO|UNDRAIN", "Lets a drained node lead again.")
def mako_undrain(server: "Server", session: Client, *ids: bytes) -> Reply:
    node = _this_or(server, ids)
    argv = [b"MAKO", b"UNDRAIN", b"%d" % node]
    return _change(server, session, argv, lambda current: drained(current, node, is_drained=False))


@session_command("MAKO|FINALIZE", "Ends a rolling upgrade by raising the cluster's feature level.")
def mako_finalize(server: "Server", session: Client) -> Reply:
    if server.node.levels.active < LEVEL_MAX and (outdated := server.archives.outdated(LEVEL_MAX)):
        raise ClientError(
            f"ERR cannot raise the feature level to {LEVEL_MAX}: {'; '.join(outdated)}. Restart these tools with the "
            "new version, or stop them"
        )
    return _propose(server, session, [b"MAKO", b"FINALIZE"], lambda current: _finalized(server, current))


def _finalized(server: "Server", current: Configuration) -> Configuration:
    """Raises: ClientError."""
    identity = server.node.identity
    target = identity.levels.finalized(current)
    if identity.levels.active < LOGGED_FILES <= notes_of(target).level:
        peers = [hello for hello in identity.callers() if hello.node in current.members()]
        identity.agreement.check_finalize(peers, server.settings.local.committed.entries)
    return target


@session_command("MAKO|SNAPSHOT", "Writes a checkpoint of this node now, and replies when it is on disk.")
def mako_snapshot(server: "Server", session: Session) -> Reply:
    server.save(session, has_dump=server.saves.keeps_dump())
    return NO_REPLY


@session_command("MAKO|BACKUP", "Begins, reads or ends a backup of the whole keyspace at one point in time.")
def mako_backup(server: "Server", session: Session, action: bytes) -> Reply:
    """Hands a backup out piece by piece, to whoever writes it to a file (`makoctl backup`).

    A backup belongs to the connection that began it and ends with it. The node that is asked reads the shards that it
    holds from its own disk, so that a follower can spare the leader the work.
    """
    word = action.upper()
    session.begin_copy()
    if word == b"END":
        server.backups.end(session)
        return OK
    if word == b"PREPARE":
        return int(server.backups.prepare(session))
    if word not in (b"BEGIN", b"READ"):
        raise ClientError("ERR syntax error: MAKO BACKUP PREPARE | BEGIN | READ | END")
    if session.in_exec:
        raise ClientError("ERR Command not allowed inside a transaction")
    if word == b"BEGIN":
        server.archives.check_backup_reader(session)
        server.backups.begin(session)
    else:
        server.backups.read(session)
    return NO_REPLY


@session_command("MAKO|ARCHIVE", "Keeps and returns this node's log for `makoctl archive`, or forgets an archive.")
def mako_archive(server: "Server", session: Session, action: bytes, argument: bytes) -> Reply:
    session.begin_copy()
    return server.archives.command(session, action.upper(), argument)


# -- changes


def _change(
    server: "Server", session: Client, argv: list[bytes], target_of: Callable[[Configuration], Configuration]
) -> Reply:
    """Changes the members or the leaders."""
    _need_cluster(server)
    return _propose(server, session, argv, target_of)


def _propose(
    server: "Server", session: Client, argv: list[bytes], target_of: Callable[[Configuration], Configuration]
) -> Reply:
    """Has the metadata leader change the configuration. The handler runs again there, without a client."""
    if isinstance(session, Session):
        server.metadata.administer(session, METADATA, argv, is_change=True)
        return NO_REPLY
    target = target_of(server.node.metadata.core.status().configuration)
    _try(lambda: server.node.membership.change(target))
    return OK


def _try(action: Callable[[], object]) -> None:
    """Turns what may succeed a moment later into an error that says so."""
    try:
        action()
    except (ChangeRefused, Busy) as error:
        raise ClientError(f"TRYAGAIN {error}") from None
    except NotLeader:
        raise ClientError("TRYAGAIN the leader has changed") from None


def _need_cluster(server: "Server") -> None:
    if not server.node.is_replicated:
        raise ClientError("ERR this is a standalone node; add a node with `makoredis --join HOST:PORT` first")


# -- arguments


def _node_id(raw: bytes) -> NodeId:
    if not 1 <= unsigned(raw) <= NODE_ID_MAX:
        raise ClientError(f"ERR '{printable(raw[:64])}' is not the id of a node: 1 to {NODE_ID_MAX}")
    return NodeId(int(raw))


def _address(raw: bytes) -> Address:
    try:
        return read_address(raw.decode("latin-1"))
    except ValueError:
        raise ClientError(f"ERR '{printable(raw[:128])}' is not host:peer-port") from None


def _this_or(server: "Server", ids: Sequence[bytes]) -> NodeId:
    if len(ids) > 1:
        raise SYNTAX_ERROR
    return _node_id(ids[0]) if ids else server.node.settings.id


def _address_text(address: Address | None) -> bytes | None:
    return None if address is None else address_text(*address).encode()
