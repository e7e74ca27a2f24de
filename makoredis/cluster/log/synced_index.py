"""How much of a replica's log a power cut would leave, where disks are synced now and then (durability `interval`)."""


class SyncedIndex:
    """Up to `index` all that is chosen is on the disk.

    One moment is looked at after the other: what was chosen and written then is there once the store's last batch from
    that moment is.
    """

    __slots__ = ("_later", "_number", "index")

    def __init__(self) -> None:
        self.index = 0
        self._later = 0
        """The log's index at the moment that is looked at, and the number of the store's last batch."""
        self._number = 0

    def look(self, written_index: int, last_number: int, synced_number: int) -> None:
        """Takes note of how things are.

        Args:
            written_index: up to here everything is chosen, and with the operating system at least.
            last_number, synced_number: of the store's batches.
        """
        if synced_number >= self._number:
            self.index = self._later
            self._later, self._number = written_index, last_number
