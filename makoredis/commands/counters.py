"""How often a command was called, whether by a client or in a script."""


class Counters:
    """The calls of one command, as INFO commandstats shows them."""

    __slots__ = ("_saved", "calls", "counts_lookups", "failed", "is_saved", "rejected")

    def __init__(self) -> None:
        self.calls = 0
        self.failed = 0
        """Calls that were answered with an error."""
        self.rejected = 0
        """Calls that were refused before they began; not among `calls`."""
        self.counts_lookups = False
        """Whether the keys that it looks up are hits and misses in INFO."""
        self.is_saved = False
        self._saved = (0, 0, 0)

    def save(self) -> None:
        """Remembers the counts, before calls that may turn out void."""
        self.is_saved, self._saved = True, (self.calls, self.failed, self.rejected)

    def release(self, *, restores: bool) -> None:
        """Ends `save`."""
        self.is_saved = False
        if restores:
            self.calls, self.failed, self.rejected = self._saved
