"""A standby's lines in `makoctl status`."""

from makoredis.client.wire import Outcome
from makoredis.copying.archive.moments import moment_text


def status_lines(status: Outcome) -> list[str]:
    """For a reply to MAKO STATUS."""
    shown = status.get("standby")
    if shown is None:
        return []
    state = "copying" if shown["is_copying"] else "no complete copy"
    if shown.get("is_switching"):
        state = "the switchover is not finished; repeat `makoctl switchover`, or cancel it with `promote-standby` here"
    if shown["source_history"] == "redis":
        state = "the way back is not finished; repeat `makoctl go-back`, or cancel it with `promote-standby`"
    if shown.get("has_successor"):
        return [f"read-only, because the Redis at {shown['source']} has taken over"]
    if shown["complete_ts"]:
        state = f"{shown['lag_ms'] / 1000:,.1f} s behind, complete up to {moment_text(shown['complete_ts'])}"
    return [f"standby of {shown['source']}: {state}", *user_lines(shown.get("user_differences") or "")]


def user_lines(differences: str) -> list[str]:
    return [f"warning: its users differed from the source's when last compared: {differences}"] if differences else []
