"""The CLIENT TRACKING state of one session. The table of all tracked keys is in `tracking`."""

from collections.abc import Sequence
from dataclasses import dataclass, field


@dataclass(slots=True, eq=False)
class Tracking:
    """One client's wishes. `redirect`: the client that is told instead; 0 = itself."""

    redirect: int = 0
    is_broadcast: bool = False
    opts_in: bool = False
    opts_out: bool = False
    no_loop: bool = False
    is_caching: bool = False
    """CLIENT CACHING was said: in OPTIN mode the next command's keys are tracked, in OPTOUT mode they are not."""
    is_broken: bool = False
    """The client to be told instead is gone."""
    prefixes: dict[bytes, None] = field(default_factory=dict)
    reading: dict[bytes, None] = field(default_factory=dict)
    """Keys of the request that is being asked."""
    meanwhile: dict[bytes, int] = field(default_factory=dict)
    """Those of them of which a change was announced since, with its timestamp: whether the answer shows it is not
    known yet."""
    may_change: bool = False
    """Whether that request may change something, and the client wants to hear of that."""
    stale: set[bytes] = field(default_factory=set)
    """Those of its keys that the client may hold from before, or that are read ahead of being changed."""
    reread: set[bytes] = field(default_factory=set)
    """Those that are read behind all changes of the same request: they stay remembered."""
    keeps_reads: bool = False
    """All of them stay remembered. With NOLOOP, a client may keep what it has read between two writes, because the
    second one may change nothing."""
    asked_ts: int = 0
    """The client had seen this timestamp before the request. Its reads count as no older, even if the request fails."""
    provisional: list[bytes] = field(default_factory=list)
    """Those of the script or blocking command that is being run there that were not remembered before."""
    script_reads: set[bytes] = field(default_factory=set)
    """Those that commands of the request's scripts have read."""
    is_alone: bool = False
    """Whether the request is one command."""
    is_cached: bool = False
    """Whether the client may cache what the request's scripts read."""

    written: list[bytes] | None = field(default_factory=list)
    """The keys that the request may change; None: any."""
    awaited_ts: int = 0
    """The request's reply waits until the changes up to here have been announced; 0: it does not."""

    def caches(self, words: Sequence[bytes] = ()) -> bool:
        """Whether the client may keep what its next command reads, after a CLIENT CACHING with each of these words."""
        is_caching = self.is_caching or (b"yes" if self.opts_in else b"no") in [word.lower() for word in words]
        if self.is_broadcast or (self.opts_in and not is_caching):
            return False
        return not (self.opts_out and is_caching)
