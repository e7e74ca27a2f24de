"""Makes a standby a cluster of its own: `makoctl promote-standby`, and the end of a switchover."""

import ssl
from contextlib import closing, suppress
from typing import cast

from makoredis.client.wire import Address, Failed, NoReply, NoServer, Outcome, Refused, Wire, error_text
from makoredis.copying.archive.archive import report
from makoredis.copying.archive.moments import moment_text
from makoredis.copying.from_redis.takeover import fail_copied_takeovers
from makoredis.copying.loader.takeover_records import Records
from makoredis.copying.loader.target import Target
from makoredis.copying.standby.catching_up import history_of
from makoredis.copying.standby.connection import Standby, decode_role
from makoredis.copying.standby.overview import user_lines
from makoredis.copying.standby.writer import Writer
from makoredis.server.state.lineage import belongs_to
from makoredis.server.state.takeovers import half_copy, problem_of
from makoredis.server.transfer.standby_position import POSITION_KEY, ts_of
from resp.replies import Error, Reply

SOURCE_SECONDS = 2.0
"""A node of the source that does not respond within this time counts as lost."""
_LOGIN_REFUSALS = ("NOAUTH", "WRONGPASS", "NOPERM", "DENIED")


def run(address: Address, source_login: Address, patience_seconds: float, *, is_forced: bool) -> Outcome:
    """Raises: Failed, Refused."""
    standby = Standby(address, patience_seconds)
    mark = standby.role.mark
    if mark is None:
        raise Failed(f"{address.place} is not a standby")
    if mark.successor and not is_forced:
        raise Failed(f"the Redis at {mark.source} has taken over; --force lets both take writes")
    if mark.is_switching:
        promote(standby)
        text = f"the switchover to {mark.source} is cancelled; this cluster takes writes again, and has lost none"
        text = f"this cluster takes writes again, and lacks those of {mark.source}" if mark.successor else text
        return {"source": mark.source, "complete_up_to": None, "user_differences": None, "text": text}
    if not is_forced and (mark.is_copying or not stored_position(standby, mark.database)):
        raise Failed(f"the standby has no complete copy of {mark.source}; --force promotes it with what it has")
    if not is_forced and (hiding := half_copy(standby.copies())):
        remedy = "--force promotes it with what it has, so that you can settle that there"
        raise Failed(f"no client could use the standby, because as at its source, {problem_of(hiding)}; {remedy}")
    if not is_forced:
        _check_source_lost(standby, source_login)
    ts = promote(standby)
    has = f"every transaction of {mark.source} up to {moment_text(ts)}" if ts else "an incomplete copy"
    retire = f"if the source returns, keep clients from it, and run `makoctl each MAKO ARCHIVE FORGET {mark.consumer}`"
    return {
        "source": mark.source,
        "complete_up_to": moment_text(ts) if ts else None,
        "user_differences": mark.user_differences or None,
        "text": "\n".join([f"promoted, with {has}", f"{retire} there", *user_lines(mark.user_differences)]),
    }


def _check_source_lost(standby: Standby, login: Address) -> None:
    """Raises Failed if the source may take writes. It does not if it is a standby, or a shard has no leader."""
    mark, words = standby.mark, _stored_words(standby, standby.mark.database)
    histories = mark.history, history_of(words[0])
    for place in dict.fromkeys([mark.source, *words[2:]]):
        remedy = f"use `makoctl switchover --from {place}`, or stop the source; --force lets both take writes"
        try:
            with suppress(ValueError), closing(Wire(login.at(place), SOURCE_SECONDS)) as wire:
                role = decode_role(cast(bytes, wire.ask(b"MAKO", b"STANDBY", b"GET")))
                if role.mark is None and any(belongs_to(each, role.ids) for each in histories):
                    wire.ask(b"DBSIZE")
                    raise Failed(f"the standby is not promoted, because its source at {place} takes writes; {remedy}")
        except Refused as error:
            if _is_turned_away(error):
                unknown = f"{place} responds, and may take writes ({error})"
                login_advice = "give its login with REDISCLI_AUTH, --source-user and --source-tls"
                raise Failed(f"the standby is not promoted, because {unknown}; {login_advice}, or {remedy}") from None


def _is_turned_away(error: Refused) -> bool:
    """Returns whether a node has refused the login or the handshake. A TLS port hangs up on a plain client."""
    if isinstance(error, NoServer):
        return isinstance(error.cause, ssl.SSLError)
    return not isinstance(error.cause, TimeoutError) if isinstance(error, NoReply) else error.code in _LOGIN_REFUSALS


def promote(standby: Standby) -> int:
    """Returns the timestamp up to which it has everything, or 0. If it is interrupted, it can be repeated."""
    mark = standby.mark
    standby.set_mark(mark)
    with closing(Writer(standby, standby.patience_seconds)) as writer:
        writer.take_over()
    if not mark.is_switching and standby.copies():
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
    return _stored_words(standby, database)[0]


def _stored_words(standby: Standby, database: int) -> list[str]:
    """Returns the position, the token and the addresses of the source's nodes."""
    value = None if standby.is_recovered else _checked(standby, _send(standby, database, b"GET"))
    return value.decode("latin-1").split(" ") if isinstance(value, bytes) else [""]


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
