"""Makes a standby a cluster of its own: `makoctl promote-standby`, and the end of `follow`."""

from contextlib import closing

from makoredis.admin.archive.moments import moment_text
from makoredis.admin.common.wire import Address, Failed
from makoredis.admin.ctl.backup_tool import Outcome
from makoredis.admin.loader.target import Target
from makoredis.admin.standby.connection import Standby
from makoredis.admin.standby.writer import Writer
from makoredis.server.transfer.standby import POSITION_KEY, ts_of


def run(address: Address, patience_seconds: float, *, is_forced: bool) -> Outcome:
    """Raises: Failed, Refused."""
    standby = Standby(address, patience_seconds)
    mark = standby.role.mark
    if mark is None:
        raise Failed(f"{address.place} is not a standby")
    if not is_forced and (mark.is_copying or not _send(standby, mark.database, b"EXISTS")):
        raise Failed(f"the standby has no complete copy of {mark.source}; --force promotes it with what it has")
    ts = promote(standby)
    has = f"every transaction of {mark.source} up to {moment_text(ts)}" if ts else "an incomplete copy"
    retire = f"if the source returns, keep clients from it, and run `makoctl each MAKO ARCHIVE FORGET {mark.consumer}`"
    text = f"promoted, with {has}\n{retire} there"
    return {"source": mark.source, "complete_up_to": moment_text(ts) if ts else None, "text": text}


def promote(standby: Standby) -> int:
    """Returns the timestamp up to which it has everything, or 0. If it is interrupted, it can be repeated."""
    mark = standby.mark
    standby.set_mark(mark)
    with closing(Writer(standby, standby.patience_seconds)) as writer:
        writer.take_over()
    standby.set_mark(None)
    _send(standby, mark.database, b"DEL")
    return 0 if mark.is_copying else ts_of(writer.position.encode())


def _send(standby: Standby, database: int, name: bytes) -> bool:
    with closing(Target(standby.address, standby.patience_seconds)) as target:
        return target.send([(database, (name, POSITION_KEY))]) == [1]


def status_lines(status: Outcome) -> list[str]:
    """For a reply to MAKO STATUS."""
    shown = status.get("standby")
    if shown is None:
        return []
    state = "copying" if shown["is_copying"] else "no complete copy"
    if shown["complete_ts"]:
        state = f"{shown['lag_ms'] / 1000:,.1f} s behind, complete up to {moment_text(shown['complete_ts'])}"
    return [f"standby of {shown['source']}: {state}"]
