"""The CLIENT TRACKING state of one session. The table of all tracked keys is in `tracking`."""


class Tracking:
    """One client's wishes. `redirect`: the client that is told instead; 0 = itself."""

    __slots__ = (
        "is_alone",
        "is_broadcast",
        "is_broken",
        "is_cached",
        "is_caching",
        "may_change",
        "meanwhile",
        "no_loop",
        "opts_in",
        "opts_out",
        "prefixes",
        "provisional",
        "reading",
        "redirect",
        "reread",
        "reread_ts",
        "script_reads",
        "stale",
    )

    def __init__(self) -> None:
        self.redirect = 0
        self.is_broadcast = False
        self.opts_in = False
        self.opts_out = False
        self.no_loop = False
        self.is_caching = False
        """CLIENT CACHING was said: in OPTIN mode the next command's keys are tracked, in OPTOUT mode they are not."""
        self.is_broken = False
        """The client to be told instead is gone."""
        self.prefixes: dict[bytes, None] = {}
        self.reading: dict[bytes, None] = {}
        """Keys of the request that is being asked."""
        self.meanwhile: dict[bytes, int] = {}
        """Those of them of which a change was announced since, with its timestamp: whether the answer shows it is not
        known yet."""
        self.may_change = False
        """Whether that request may change something, and the client wants to hear of that."""
        self.stale: set[bytes] = set()
        """Those of its keys that the client may hold from before, or that are read ahead of being changed."""
        self.reread: set[bytes] = set()
        """Those that are read behind all changes of the same request: they stay remembered."""
        self.reread_ts = 0
        """Of which request `reread` are; 0 while it is being asked."""
        self.provisional: list[bytes] = []
        """Those of the script or blocking command that is being run there that were not remembered before."""
        self.script_reads: set[bytes] = set()
        """Those that commands of the request's scripts have read."""
        self.is_alone = False
        """Whether the request is one command."""
        self.is_cached = False
        """Whether the client may cache the request at all."""

    def caches(self) -> bool:
        """Whether the client may keep what the present request reads."""
        if self.is_broadcast or (self.opts_in and not self.is_caching):
            return False
        return not (self.opts_out and self.is_caching)

    def rereads(self, key: bytes, ts: int) -> bool:
        """Whether the request with this timestamp has read a key behind all its changes of that."""
        return ts == self.reread_ts and key in self.reread
