"""Decides what a start does, before it changes anything (docs/adr/0195). architecture.md shows the table.

`command_line` carries out the outcomes that prepare a directory. Whatever then opens the store, be it that command, a
worker, the library or a simulation, passes `settings_to_open`.
"""

from contextlib import suppress
from dataclasses import replace
from enum import Enum, auto
from pathlib import Path

from makoredis.base.errors import Fatal, StorageError
from makoredis.boot.setup.member import read_member, with_noted_peers
from makoredis.cluster.settings import NodeSettings
from makoredis.storage import directory
from makoredis.storage.directory import Intent


class Content(Enum):
    """What a data directory holds."""

    NOTHING = auto()
    HALF_JOINED = auto()  # only the member file of a join
    WORKERS_ONLY = auto()  # data of further workers, and none of the first
    REPLACEMENT = auto()  # a store in place of a lost one, which the cluster has yet to admit
    MEMBER = auto()  # the store of one process, with an identity by which the planner knows it
    REMOVED = auto()  # data of a node that is no member, as an address of `--join` has responded
    OTHER = auto()


Request = Enum("Request", "NONE REPAIR ALONE DAMAGE")
"""An option for one start, or the damage for which the previous process has restarted."""
Peers = Enum("Peers", "NONE LISTED JOIN")
"""How the options name other nodes."""
Outcome = Enum("Outcome", "FOUND JOIN RESUME REJOIN REPORT REPAIR REPLACE ALONE")


class Refusal(Enum):
    """The outcomes that end a start, each with its message."""

    REPAIRING = "--repair was interrupted; start with --repair --join HOST:PORT (with a file: --repair), or, {undo}"
    LEAVING = "--alone was interrupted; start with it again, or with --repair to return to the other nodes"
    JOINING = "{path}: its node has not finished joining; start it with --join again"
    NO_REPLICAS = "--repair fetches the data from other replicas, and there are none; restore a backup instead"
    NO_FIRST_WORKER = "{path}: has data of workers, but not of the first one; restore it, or start with --repair"

    def error(self, path: Path) -> Fatal:
        return Fatal(self.value.format(path=path, undo=withdrawal(path)))


def decide(intent: Intent, request: Request, peers: Peers, content: Content) -> Outcome | Refusal:
    """Returns the outcome of a start. This function is pure."""
    if intent is Intent.REPAIR and (request is Request.ALONE or peers is Peers.NONE):
        return Refusal.REPAIRING
    if request is Request.ALONE:
        return Outcome.ALONE
    if intent is Intent.REPAIR or request is Request.REPAIR:
        if peers is Peers.NONE:
            return Refusal.NO_REPLICAS
        return Outcome.REPAIR if content is Content.MEMBER else Outcome.REPLACE
    if intent is Intent.ALONE:
        return Refusal.LEAVING
    if content is Content.WORKERS_ONLY:
        return Refusal.NO_FIRST_WORKER
    if content is Content.HALF_JOINED and peers is Peers.NONE:
        return Refusal.JOINING
    if content in (Content.NOTHING, Content.HALF_JOINED):
        return Outcome.JOIN if peers is Peers.JOIN else Outcome.FOUND
    if content is Content.REPLACEMENT:
        return Outcome.REJOIN
    if content is Content.REMOVED and peers is Peers.JOIN:
        return Outcome.REPLACE
    return Outcome.REPORT if content is Content.MEMBER and request is Request.DAMAGE else Outcome.RESUME


def content_of(path: Path) -> Content:
    """Reads a directory without changing it. Damage is reported by whatever uses the file later. Raises: OSError."""
    if directory.is_replacing(path):
        return Content.REPLACEMENT
    if directory.worker_directories(path):
        return Content.OTHER if directory.has_data(path) else Content.WORKERS_ONLY
    if directory.has_data(path):
        return Content.OTHER if directory.repairable_identity(path) is None else Content.MEMBER
    with suppress(StorageError):
        if (member := read_member(path)) is None or member.is_founder:
            return Content.NOTHING
    return Content.HALF_JOINED


def withdrawal(path: Path) -> str:
    """Returns the advice on giving up an unfinished intent."""
    files = directory.intent_files(path)
    if moved := [each.parent for each in files if each.parent not in (path, path / "db")]:  # this one would start empty
        undo = f"move all that is in {moved[0]} into {path}, and delete {path / Intent.REPAIR.value}"
        return f"if the old data is intact and current, {undo}"
    return f"if the data here is intact and current, delete {' and '.join(map(str, files))}"


def settings_to_open(path: Path, settings: NodeSettings) -> NodeSettings:
    """Returns the settings with which a node may open its store. Raises: Fatal if it may not, OSError."""
    peers = Peers.NONE if {*settings.addresses} <= {settings.id} == {*settings.members} else Peers.LISTED
    outcome = decide(directory.read_intent(path), Request.NONE, peers, content_of(path))
    if outcome is Outcome.REJOIN:  # a first member must not begin its groups again
        return replace(with_noted_peers(path, settings), members=(), witnesses=())
    if outcome in (Outcome.FOUND, Outcome.RESUME):
        return settings
    raise (outcome if isinstance(outcome, Refusal) else Refusal.REPAIRING).error(path)
