"""Makes a standby a cluster of its own: `makoctl promote-standby`, and the end of a switchover."""

from contextlib import closing

from makoredis.admin.archive.archive import report
from makoredis.admin.archive.moments import moment_text
from makoredis.admin.common.wire import Address, Failed, Outcome, Refused, error_text
from makoredis.admin.from_redis.takeover import fail_copied_takeovers
from makoredis.admin.loader.takeover_records import Records
from makoredis.admin.loader.target import Target
from makoredis.admin.standby.connection import Standby
from makoredis.admin.standby.overview import user_lines
from makoredis.admin.standby.writer import Writer
from makoredis.server.state.takeovers import problem_of
from makoredis.server.transfer.standby_position import POSITION_KEY, ts_of
from resp.replies import Error, Reply


def run(address: Address, patience_seconds: float, *, is_forced: bool) -> Outcome:
    """Raises: Failed, Refused."""
    standby = Standby(address, patience_seconds)
    mark = standby.role.mark
    if mark is None:
        raise Failed(f"{address.place} is not a standby")
    if mark.is_switching:
        promote(standby)
        text = f"the switchover to {mark.source} is cancelled; this cluster takes writes again, and has lost none"
        return {"source": mark.source, "complete_up_to": None, "user_differences": None, "text": text}
    if not is_forced and (mark.is_copying or not stored_position(standby, mark.database)):
        raise Failed(f"the standby has no complete copy of {mark.source}; --force promotes it with what it has")
    ts = promote(standby)
    has = f"every transaction of {mark.source} up to {moment_text(ts)}" if ts else "an incomplete copy"
    retire = f"if the source returns, keep clients from it, and run `makoctl each MAKO ARCHIVE FORGET {mark.consumer}`"
    return {
        "source": mark.source,
        "complete_up_to": moment_text(ts) if ts else None,
        "user_differences": mark.user_differences or None,
        "text": "\n".join([f"promoted, with {has}", f"{retire} there", *user_lines(mark.user_differences)]),
    }


def promote(standby: Standby) -> int:
    """Returns the timestamp up to which it has everything, or 0. If it is interrupted, it can be repeated."""
    mark = standby.mark
    standby.set_mark(mark)
    with closing(Writer(standby, standby.patience_seconds)) as writer:
        writer.take_over()
    if not mark.is_switching and standby.has_takeovers():
        with closing(Target(standby.address, standby.patience_seconds)) as target:
            for source in fail_copied_takeovers(target):
                state = "its deadlines are corrected, but keys of that Redis may be missing; see `makoctl health`"
                report("warning", f"the standby has an unfinished takeover from {source}: {state}")
            for load in Records(target).loads():
                until_then = "; until then, clients get LOADING" * load.hides_keys
                report("warning", f"as at its source, {problem_of(load)}{until_then}")
    standby.set_mark(None)
    delete_position(standby, mark.database)
    return 0 if mark.is_copying else ts_of(writer.position.encode())


def stored_position(standby: Standby, database: int) -> str:
    """Returns an empty text if there is none. Raises: Failed, Refused."""
    value = None if standby.is_recovered else _checked(standby, _send(standby, database, b"GET"))
    return value.decode("latin-1").partition(" ")[0] if isinstance(value, bytes) else ""


def rehearse_position(cluster: Standby) -> None:
    """Proves that a cluster which is no standby could store a position. Raises: Failed, Refused."""
    _checked(cluster, _send(cluster, cluster.role.databases - 1, b"SET", b"", b"XX"))


def delete_position(standby: Standby, database: int) -> None:
    _send(standby, database, b"DEL")


def _send(standby: Standby, database: int, name: bytes, *words: bytes) -> Reply:
    with closing(Target(standby.address, standby.patience_seconds)) as target:
        return target.send([(database, (name, POSITION_KEY, *words))])[0]


def _checked(standby: Standby, reply: Reply) -> Reply:
    if isinstance(reply, Error):
        raise Refused(f"{standby.seed.place}: {error_text(reply)}")
    return reply
