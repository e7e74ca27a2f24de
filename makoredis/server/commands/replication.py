"""WAIT, WAITAOF, MAKO STANDBY and VERIFY, and what Redis's own replication would need and makoredis does otherwise."""

from typing import TYPE_CHECKING

import msgspec

from makoredis.base.errors import ClientError, printable
from makoredis.base.ids import DATABASES_MAX, ShardId
from makoredis.base.record import changed, wire_encode
from makoredis.cluster.net.verify_messages import Name
from makoredis.cluster.verify.comparison import Difference
from makoredis.cluster.verify.findings import name_text
from makoredis.commands.arguments import INT64_MAX, NOT_POSITIVE, SYNTAX_ERROR, int64, ranged, timeout_in_ms, unsigned
from makoredis.commands.table import TABLE
from makoredis.data.digest import MARKED, MISSING
from makoredis.data.slot_table import SLOT_TABLE_DB
from makoredis.server.acl.control import user_name
from makoredis.server.info.cluster import is_slave
from makoredis.server.lookup.routes import NO_REPLY, session_command
from makoredis.server.request.waits import Waiting
from makoredis.server.sessions.client import Client
from makoredis.server.sessions.session import Session
from makoredis.server.sessions.wait import Wait
from makoredis.server.state.lineage import lineage_of
from makoredis.server.state.standby import NOT_PROMOTED, STANDBY
from makoredis.server.state.takeovers import (
    HIDDEN_BY_OTHER,
    LOADS,
    LOADS_MAX,
    OUTDATED_TOKEN,
    TAKEOVER,
    TAKEOVERS,
    Takeover,
    copies_of,
    half_copy,
    problem_of,
)
from makoredis.server.transfer.full_copy import COPIES_MAX, FullCopies, FullCopy
from makoredis.server.transfer.standby import FENCED, Role, consumer_of, decode_mark
from makoredis.server.users.user import DEFAULT
from makoredis.storage.disk import Durability
from resp.replies import OK, Map, Reply

if TYPE_CHECKING:
    from makoredis.server.server import Server

_HOW = "makoredis replicates by consensus; add a node with `makoredis --join HOST:PORT`"
LISTED_MAX = 20
"""MAKO VERIFY lists this many keys that differ, and as many that are damaged."""
NAME_BYTES_MAX = 64
"""The name of a comparison, or the token of a load, is at most this long."""


@session_command("WAIT", "Blocks until the asynchronous replication of all preceding write commands is completed.")
def wait(server: "Server", session: Client, replicas: bytes, timeout: bytes) -> Reply:
    return _wait(server, session, int64(replicas), timeout, disks=None)


@session_command("WAITAOF", "Blocks until all of the preceding write commands are written to disk.")
def waitaof(server: "Server", session: Client, local: bytes, replicas: bytes, timeout: bytes) -> Reply:
    disks, count = ranged(local, 0, 1), ranged(replicas, 0, INT64_MAX, NOT_POSITIVE)
    if disks and server.node.durability is Durability.MEMORY:
        raise ClientError("ERR WAITAOF cannot be used when numlocal is set but appendonly is disabled.")
    return _wait(server, session, count, timeout, disks=disks)


def _wait(server: "Server", session: Client, replicas: int, timeout: bytes, *, disks: int | None) -> Reply:
    milliseconds = timeout_in_ms(timeout)
    is_within = server.scripting.answers_within(session)
    deadline = server.clock.steady_ms + milliseconds if milliseconds else 0
    waiting = Waiting(server.waits, replicas, deadline, disks, session.seen_ts)
    awaits_disk = bool(disks) and (waiting.needs_sync or not server.waits.is_on_disk(waiting))
    if is_within or (replicas <= waiting.known and not awaits_disk and not waiting.read_ts):
        return server.waits.reply(waiting, waiting.known)
    assert isinstance(session, Session), "only scripts have callers without a connection"
    server.waits.park(session, waiting)
    return NO_REPLY


@session_command("SLAVEOF", "Sets a Redis server as a replica of another, or promotes it to being a master.")
@session_command("REPLICAOF", "Configures a server as replica of another, or promotes it to a master.")
def replicaof(server: "Server", session: Session, host: bytes, port: bytes) -> Reply:
    if (host.lower(), port.lower()) == (b"no", b"one"):
        if server.standby.mark is not None:
            raise NOT_PROMOTED
        if is_slave(server, session):
            raise ClientError("ERR REPLICAOF NO ONE does not promote a follower: the replicas elect their leader")
        return OK
    raise ClientError(f"ERR REPLICAOF is not supported: {_HOW}")


@session_command("FAILOVER", "Starts a coordinated failover from a server to one of its replicas.")
def failover(server: "Server", session: Session, *options: bytes) -> Reply:
    raise ClientError("ERR FAILOVER is not supported: the replicas elect their leader; move it with MAKO TRANSFER")


@session_command("PSYNC", "An internal command used in replication.")
def psync(server: "Server", session: Session, *arguments: bytes) -> Reply:
    raise ClientError("ERR PSYNC is not supported: `makoctl serve-replicas` serves Redis replicas")


@session_command("SYNC", "An internal command used in replication.")
def sync(server: "Server", session: Session) -> Reply:
    """One copy of everything, for tools; no changes follow, and the connection is closed."""
    copies = server.copies
    if session.id in copies.replicas:
        raise ClientError(f"ERR SYNC is not supported for replicas: {_HOW}")
    if len(copies.under_way) >= COPIES_MAX:
        raise ClientError(f"TRYAGAIN {COPIES_MAX} copies are in progress")
    version = server.config.table.values["redis-version"].encode()
    functions_only = session.id in copies.functions_only
    copy = FullCopy(server.config.directory, version, functions_only)
    copy.start(session, server.reactor, copies.under_way)
    server.clients.waits.enter(session, Wait.FULL_COPY)
    return NO_REPLY


@session_command("REPLCONF", "An internal command for configuring the replication stream.")
def replconf(server: "Server", session: Session, *arguments: bytes) -> Reply:
    """What tools say before SYNC. Nothing may become a replica."""
    if len(arguments) % 2:
        raise SYNTAX_ERROR
    copies = server.copies
    for option, value in zip(arguments[::2], arguments[1::2]):
        word = option.lower()
        if word == b"rdb-filter-only":
            _filter_copy(copies, session, value)
        elif word == b"rdb-only":
            ranged(value, 0, 1)
        elif word in (b"listening-port", b"ip-address"):
            copies.replicas.add(session.id)
            raise ClientError(f"ERR REPLCONF {word.decode()} is not supported: {_HOW}")
        elif word != b"capa":
            raise ClientError(f"ERR Unrecognized REPLCONF option: {printable(option)}")
    return OK


def _filter_copy(copies: FullCopies, session: Session, value: bytes) -> None:
    """Names of what is wanted; nothing stands for all."""
    copies.functions_only.discard(session.id)
    for word in value.split():
        if word.lower() != b"functions":
            raise ClientError(f"ERR Unsupported rdb-filter-only option: {printable(word)}")
        copies.functions_only.add(session.id)


@session_command("MAKO|STANDBY", "Makes the cluster a standby or promotes it, and lets `follow` write to a standby.")
def mako_standby(server: "Server", session: Session, action: bytes, *words: bytes) -> Reply:
    """For the tools of `makoredis.copying.standby`. It runs once the metadata leader has confirmed the settings."""
    form = action.upper(), len(words)
    if form == (b"GET", 0):
        node = server.node
        ids = lineage_of(node)
        members = sorted(map(int, node.metadata.core.status().configuration.members()))
        facts = min(server.usable_databases(), DATABASES_MAX), node.levels.active, node.settings.id, members
        return wire_encode(Role(server.standby.mark, ids, *facts, server.standby.recoveries()))
    if form == (b"ATTACH", 1):
        return _attach(server, session, words[0], for_standby=True)
    if form == (b"FORGET", 1):  # the source may have been this cluster's standby
        return int(server.archives.forget(consumer_of(server.standby.checked_mark(words[0]).history)))
    if form == (b"SET", 2):
        return _set_mark(server, session, *words)
    if form in ((b"TAKEOVERS", 0), (b"SETTAKEOVERS", 2)):
        return _set_takeovers(server, session, *words) if words else server.settings.local.takeovers()
    raise ClientError("ERR syntax error: MAKO STANDBY GET | SET token mark | ATTACH token | FORGET token")


def _attach(server: "Server", session: Session, token: bytes, *, for_standby: bool) -> Reply:
    """Makes a connection the writer of a copy. Only the right to MAKO STANDBY lets a client write to a standby."""
    if not token or for_standby != (server.standby.mark is not None) or not server.conditions.accepts(token):
        raise ClientError(FENCED if for_standby else OUTDATED_TOKEN)
    session.write_copy(token)
    return OK


def _set_mark(server: "Server", session: Session, token: bytes, encoded: bytes) -> Reply:
    """Replaces the mark that has a token. Empty words stand for no mark. A repeat succeeds.

    A node submits its edits until they are committed, also after a restart. So the metadata leader compares again, and
    the tool reads the mark back.
    """
    local, present = server.settings.local, server.standby.mark
    try:
        if encoded and not 0 <= decode_mark(encoded).database < server.usable_databases():
            raise ClientError("ERR DB index is out of range")
    except msgspec.DecodeError, UnicodeDecodeError:
        raise ClientError("ERR invalid standby mark") from None
    if token != (b"" if present is None else present.token) and encoded != local.standby_mark():
        raise ClientError(FENCED)
    return _compare_and_set(server, session, "MAKO|STANDBY", STANDBY, local.standby_mark(), encoded)


def _set_takeovers(server: "Server", session: Session, expected: bytes, encoded: bytes) -> Reply:
    """Replaces the records of `follow` from a Redis, unless they have changed. The tool reads them back."""
    try:
        encoded = encoded if copies_of(encoded) else b""
    except msgspec.DecodeError, UnicodeDecodeError:
        raise ClientError("ERR invalid takeover records") from None
    if expected != server.settings.local.takeovers():
        return server.settings.replicate(session, "MAKO|STANDBY", [], None)
    return _compare_and_set(server, session, "MAKO|STANDBY", TAKEOVERS, expected, encoded)


def mark_load(server: "Server", session: Session, action: bytes, *words: bytes) -> Reply:
    """MAKO RESTORE BEGIN, END and ABANDON change the records of loads. The reply is nil if nothing was to change.

    Even that reply waits for the leaders, because an earlier attempt may have replaced a token and timed out.
    """
    form, present = (action.upper(), len(words)), server.settings.local.takeovers()
    if form == (b"ATTACH", 1):
        return _attach(server, session, words[0], for_standby=False)
    records = copies_of(present)
    if form in ((b"BEGIN", 3), (b"BEGIN", 5), (b"BEGIN", 6)):
        new = _with_load(records, *words)
    elif form == (b"END", 1) and words[0]:
        new = [each for each in records if each.kind == TAKEOVER or each.token != words[0]]
    elif form == (b"END", 2):  # the tools of 0.10.0 have no token
        own = _load_record(words[0], words[1])
        new = [each for each in records if not _is_repeated_by(each, own)]
    elif form == (b"ABANDON", 0):
        new = [each for each in records if each.kind == TAKEOVER]
    else:
        raise SYNTAX_ERROR
    if new == records:
        return server.settings.replicate(session, "MAKO|RESTORE", [], None)
    return _compare_and_set(server, session, "MAKO|RESTORE", TAKEOVERS, present, wire_encode(new) if new else b"")


def _load_record(kind: bytes, source: bytes, identity: bytes = b"", token: bytes = b"") -> Takeover:
    """Returns a load's record, with texts that fit into a line of health. Raises: ClientError."""
    name, *texts = (" ".join(each.decode(errors="replace").split())[:255] for each in (kind, source, identity))
    if name not in LOADS or len(token) > NAME_BYTES_MAX:
        raise SYNTAX_ERROR
    return Takeover(token, texts[0], texts[1], b"", None, kind=name)


def _is_repeated_by(earlier: Takeover, load: Takeover) -> bool:
    """Returns whether a load writes all keys of an earlier one. A record of 0.10.0 has only its file's name."""
    is_same = earlier.history == load.history if earlier.history else earlier.source == load.source
    return earlier.kind == load.kind and is_same


def _with_load(records: list[Takeover], kind: bytes, source: bytes, hides: bytes, *words: bytes) -> list[Takeover]:
    """Adds a load's record in place of the loads that it repeats, or with ALL of every load. Raises: ClientError."""
    own, replaces_all = _load_record(kind, source, *words[:2]), len(words) > 2
    if hides not in (b"0", b"1") or (replaces_all and words[2].upper() != b"ALL"):
        raise SYNTAX_ERROR
    own = changed(own, hides_keys=hides == b"1" or any(each.hides_keys for each in records))
    others = [each for each in records if each.kind == TAKEOVER or not (replaces_all or _is_repeated_by(each, own))]
    if not replaces_all and (hiding := half_copy(others)) is not None:
        raise ClientError(HIDDEN_BY_OTHER + problem_of(hiding))
    if len(others) >= LOADS_MAX:
        raise ClientError("ERR there are too many unfinished copies; see `makoctl health`")
    return records if own in records else [*others, own]


def _compare_and_set(
    server: "Server", session: Session, command: str, key: bytes, present: bytes, encoded: bytes
) -> Reply:
    local = server.settings.local
    if server.node.is_replicated and server.node.full_disk.refusal is not None and encoded != present:
        raise ClientError(server.node.full_disk.refusal)
    edits = local.edits({key: [encoded] if encoded else None})
    if server.node.is_replicated:
        edits = [changed(edit, seen_version=local.committed.version) for edit in edits]
    return server.settings.replicate(session, command, edits, OK)


def users_to_compare(server: "Server", session: Client) -> Reply:
    """MAKO STATUS USERS returns the caller's name, whether password hashes are shown, and each user's name and rules.

    Only the metadata leader replies, because another node may still have a deleted user. The hashes need the right to
    ACL LIST; without it, `#` stands for a user's passwords. A user who may only load data gets the default user alone.
    """

    def permits(name: str) -> bool:
        return server.acl.permits(session.user, TABLE[name], name.encode().split(b"|"))

    has_hashes = permits("ACL|LIST")
    sees_all = has_hashes or permits("MAKO|ARCHIVE") or permits("MAKO|STANDBY")
    if not (sees_all or permits("MAKO|RESTORE")):
        raise ClientError("NOPERM MAKO STATUS USERS also needs +acl|list, +mako|archive or +mako|standby")
    is_current = server.node.metadata.is_settled() and server.settings.answered == server.settings.asked
    if server.node.is_replicated and not is_current:
        raise ClientError("TRYAGAIN this node does not lead the metadata group")
    users: list[Reply] = [
        [name, *(user.rules() if has_hashes else [*user.flags(), *[b"#"] * bool(user.passwords), *user.permissions()])]
        for name, user in sorted(server.acl.users.items())
        if sees_all or name == DEFAULT
    ]
    return [user_name(session), int(has_hashes), users]


@session_command("MAKO|VERIFY", "Starts a comparison of a shard's replicas, or returns how far it is.")
def mako_verify(server: "Server", session: Client, word: bytes, name: bytes, *options: bytes) -> Reply:
    words = [option.upper() for option in options]
    is_stored = words[:1] == [b"STORED"]
    rest = words[is_stored:]
    if rest and (len(rest) != 2 or rest[0] != b"TRUST"):
        raise SYNTAX_ERROR
    trusted = unsigned(rest[1]) if rest else 0
    if rest and trusted not in server.node.metadata.core.state.configuration.members():
        raise ClientError(f"ERR there is no node '{printable(rest[1][:64])}'; MAKO STATUS lists the nodes")
    if not 0 < len(name) <= NAME_BYTES_MAX:
        raise ClientError(f"ERR the name of a comparison has 1 to {NAME_BYTES_MAX} bytes")
    shard = ShardId(unsigned(word))
    if word != b"0" and shard not in server.node.shards.slots.set.replicated():
        raise ClientError(f"ERR there is no shard '{printable(word[:64])}'; MAKO STATUS lists the shards")
    if isinstance(session, Session):
        server.metadata.administer(session, shard, [b"MAKO", b"VERIFY", word, name, *options], is_change=False)
        return NO_REPLY
    comparison = server.node.verifier.requested(shard, name, is_stored=is_stored, trusted=trusted)
    reasons = comparison.left_out.items()
    left_out: list[Reply] = [Map([(b"node", node), (b"reason", reason.encode())]) for node, reason in reasons]
    return Map(
        [
            (b"shard", shard),
            (b"is_done", int(comparison.is_done)),
            (b"keys", comparison.key_count),
            (b"nodes", list(comparison.nodes)),
            (b"left_out", left_out),
            (b"differing_keys", comparison.difference_count),
            (b"outvoted", sorted(comparison.outvoted)),
            (b"differences", [_difference(shard, each) for each in [*comparison.differences.values()][:LISTED_MAX]]),
            (b"undecided_keys", comparison.undecided_count),
            (b"replaced", sorted(comparison.replaced)),
            (b"damaged", [Map(_named(shard, each)) for each in comparison.damaged[:LISTED_MAX]]),
        ]
    )


def _difference(shard: int, difference: Difference) -> Map:
    texts = {MISSING: None, MARKED: b"damaged"}
    copies: list[Reply] = [
        Map([(b"node", node), (b"place", place), (b"digest", texts.get(digest, b"%016x" % digest))])
        for place, digests in ((b"memory", difference.digests), (b"disk", difference.stored))
        for node, digest in digests.items()
    ]
    return Map([*_named(shard, difference.name), (b"copies", copies)])


def _named(shard: int, name: Name) -> list[tuple[Reply, Reply]]:
    db, key = name
    is_key = shard != 0 and db != SLOT_TABLE_DB
    text = name_text(shard, name).encode()
    return [(b"db", db if is_key else None), (b"key", key if is_key else None), (b"name", text)]
