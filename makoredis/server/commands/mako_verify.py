"""MAKO VERIFY: has a shard's leader compare the shard's replicas (`cluster.verify`)."""

from typing import TYPE_CHECKING

from makoredis.base.errors import ClientError, printable
from makoredis.base.ids import ShardId
from makoredis.base.levels import VERIFY
from makoredis.cluster.verify.comparison import Difference
from makoredis.commands.arguments import SYNTAX_ERROR, unsigned
from makoredis.data.digest import MISSING
from makoredis.data.slot_table import SLOT_TABLE_DB
from makoredis.server.lookup.routes import NO_REPLY, session_command
from makoredis.server.sessions.session import Session
from resp.replies import Map, Reply

if TYPE_CHECKING:
    from makoredis.server.server import Server

NAME_BYTES_MAX = 64


@session_command("MAKO|VERIFY", "Starts a comparison of a shard's replicas, or returns how far it is.")
def mako_verify(server: "Server", session: Session, word: bytes, name: bytes, *options: bytes) -> Reply:
    if [option.upper() for option in options] not in ([], [b"STORED"]):
        raise SYNTAX_ERROR
    if not 0 < len(name) <= NAME_BYTES_MAX:
        raise ClientError(f"ERR the name of a comparison has 1 to {NAME_BYTES_MAX} bytes")
    shard = ShardId(unsigned(word))
    if shard not in server.node.shards.slots.set.replicated():
        raise ClientError(f"ERR there is no shard '{printable(word[:64])}'; MAKO STATUS lists the shards")
    if session is not server.scripting.nobody:
        server.node.levels.require(VERIFY, "MAKO VERIFY")
        server.metadata.administer(session, shard, [b"MAKO", b"VERIFY", word, name, *options], is_change=False)
        return NO_REPLY
    comparison = server.node.verifier.requested(shard, name, is_stored=bool(options))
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
            (b"differences", [_difference(each) for each in comparison.differences.values()]),
        ]
    )


def _difference(difference: Difference) -> Map:
    db, key = difference.name
    copies: list[Reply] = [
        Map([(b"node", node), (b"place", place), (b"digest", None if digest == MISSING else b"%016x" % digest)])
        for place, digests in ((b"memory", difference.digests), (b"disk", difference.stored))
        for node, digest in digests.items()
    ]
    is_table = db == SLOT_TABLE_DB
    return Map([(b"db", None if is_table else db), (b"key", None if is_table else key), (b"copies", copies)])
