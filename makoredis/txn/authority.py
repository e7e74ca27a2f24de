"""The version of the state that decides what a client may do (docs/adr/0278).

That state is the users, shared parameters, functions, index definitions, a standby's mark and a pause. Its *authority
version* is a timestamp of the metadata group. A request carries the version under which its node has admitted it, and
a leader refuses a request below its *floor*. A change is answered when every group's log has a floor that includes it.
"""

from typing import Final

BEHIND: Final = -1
"""No request has this version."""


class Authority:
    """Holds one node's versions. Both only grow, and both are 0 below feature level 10."""

    def __init__(self) -> None:
        self.known = 0
        """The node has every change up to this version."""
        self.floor = 0
        """This is the highest floor that the node has heard of, from a log or a peer."""
        self.valid = 0
        """A request of this version may be sent without another check. It is `known`, or `BEHIND` below the floor."""
        self.has_news = True
        """Whether the floor, a log's floor or the metadata group's state has changed since the server last looked."""

    def is_behind(self) -> bool:
        """Returns whether the node lacks a change that may have been answered."""
        return self.valid == BEHIND

    def learn(self, version: int) -> None:
        """Notes that the node has every change up to a version."""
        self.known = max(self.known, version)
        self._update()

    def raise_floor(self, version: int) -> None:
        if version > self.floor:
            self.floor, self.has_news = version, True
            self._update()

    def note_logged(self, floor: int) -> None:
        """Notes a floor that is committed in one of the node's replicas."""
        self.raise_floor(floor)
        self.has_news = True

    def note_metadata(self) -> None:
        """Notes that the node's replica of the metadata group has applied more."""
        self.has_news = True

    def take_news(self) -> bool:
        has_news, self.has_news = self.has_news, False
        return has_news

    def shared_floor(self) -> int:
        """Returns the floor that the node passes on. It can give a peer that version."""
        return min(self.floor, self.known)

    def _update(self) -> None:
        self.valid = self.known if self.known >= self.floor else BEHIND
