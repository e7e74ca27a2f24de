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

    def set_caching(self, is_caching: bool) -> None:
        self.is_caching = is_caching

    def mark_broken(self) -> None:
        self.is_broken = True

    def begin_request(self, written: list[bytes] | None, asked_ts: int, is_alone: bool, writes_twice: bool) -> None:
        """Forgets what is known of the last request."""
        self.written, self.asked_ts, self.is_alone = written, asked_ts, is_alone
        self.reading, self.meanwhile, self.provisional = {}, {}, []
        self.stale, self.reread, self.script_reads = set(), set(), set()
        self.may_change = self.is_cached = False
        self.keeps_reads = self.no_loop and (written is None or writes_twice)

    def note_command(self, is_cached_script: bool, may_change: bool) -> None:
        self.is_cached |= is_cached_script
        self.may_change |= may_change

    def note_provisional(self) -> None:
        self.provisional = [key for key in self.reading if key not in self.stale]

    def take_provisional(self) -> list[bytes]:
        keys, self.provisional = self.provisional, []
        return keys

    def end_reading(self) -> None:
        self.reading = {}

    def hold_reply(self, ts: int) -> None:
        self.awaited_ts = max(self.awaited_ts, ts)

    def release_reply(self) -> None:
        self.awaited_ts, self.written = 0, []
