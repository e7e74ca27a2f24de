"""The CLIENT TRACKING state of one session. The table of all tracked keys is in `tracking`."""

from collections.abc import Sequence
from dataclasses import dataclass, field
from enum import Enum

from makoredis.base.errors import ClientError
from makoredis.commands.arguments import SYNTAX_ERROR


class Mode(Enum):
    """Says which keys a client hears of. The value is its option of CLIENT TRACKING."""

    READ = b""
    BROADCAST = b"BCAST"
    OPT_IN = b"OPTIN"
    OPT_OUT = b"OPTOUT"


_CACHING = {b"yes": Mode.OPT_IN, b"no": Mode.OPT_OUT}
"""Each word of CLIENT CACHING belongs to one mode."""


@dataclass(slots=True, eq=False)
class Tracking:
    """One client's wishes. `redirect`: the client that is told instead; 0 = itself."""

    redirect: int = 0
    mode: Mode = Mode.READ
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
        is_caching = self.is_caching or any(_CACHING.get(word.lower()) is self.mode for word in words)
        return self.mode is Mode.READ or self.mode is (Mode.OPT_IN if is_caching else Mode.OPT_OUT)

    def begin_caching(self, word: bytes) -> None:
        """Runs CLIENT CACHING. Raises: ClientError if the word does not fit the mode."""
        if (mode := _CACHING.get(word.lower())) is None:
            raise SYNTAX_ERROR
        if mode is not self.mode:
            name, option = word.upper().decode(), mode.value.decode()
            raise ClientError(f"ERR CLIENT CACHING {name} is only valid when tracking is enabled in {option} mode.")
        self.is_caching = True

    def end_caching(self) -> None:
        """Ends CLIENT CACHING, because the command or block that it was about has run."""
        self.is_caching = False

    def take_over(self, earlier: "Tracking") -> None:
        """Keeps what a repeated CLIENT TRACKING ON leaves as it is: the prefixes, and a CLIENT CACHING."""
        self.prefixes.update(earlier.prefixes)
        self.is_caching = earlier.is_caching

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

    def note_answer(self, ts: int, must_wait: bool) -> dict[bytes, None]:
        """Notes that the request is answered as of a timestamp. Returns the keys that it has read."""
        if must_wait:
            self.awaited_ts = max(self.awaited_ts, ts)
        elif not self.awaited_ts:
            self.release_reply()
        reading, self.reading = self.reading, {}
        return reading

    def release_reply(self) -> None:
        self.awaited_ts, self.written = 0, []
