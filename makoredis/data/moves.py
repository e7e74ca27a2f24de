"""Keys that a value has moved between (`MoveValue`) since their rows were written.

Replaying a move takes the value from the source key. So the source's row must not be newer than the move unless the
destination's is too: a checkpoint writes the destination's row first, or in the same batch.
After a rollback, rows may go back in time. So an undone move counts in both directions, and its keys share a batch.
"""

from collections.abc import Iterator

Name = tuple[int, bytes]
"""Database id and key."""
Group = dict[Name, dict[Name, None]]
"""Keys, each with the keys that its values have moved to."""


class Moves:
    """A directed graph of keys. Their databases are named by stored id (`stored_ids`)."""

    __slots__ = ("partners", "unfinished")

    def __init__(self) -> None:
        self.partners: Group = {}
        """Both ends of each move. A destination that is missing here has its row already."""
        self.unfinished: dict[Name, Name] = {}
        """Maps each source that is not removed yet to the destination that shares its value, by database id."""

    def note(self, source: Name, destination: Name) -> None:
        """A value has moved, or a move was rolled back."""
        self.partners.setdefault(source, {})[destination] = None
        self.partners.setdefault(destination, {})

    def ahead_of(self, name: Name) -> Iterator[Name | None]:
        """Yields the keys that have to precede a key and can be taken alone, and None for each other step.

        The caller takes each one before the next step. Only cycles and later moves are then left for `take_group`.
        """
        partners, seen = self.partners, {name}
        path = [(name, list(partners[name]))]
        while len(path) > 0:
            last, destinations = path[-1]
            if len(destinations) == 0:
                path.pop()
                if len(path) > 0:
                    yield last if last in partners and partners.keys().isdisjoint(partners[last]) else None
                continue
            destination = destinations.pop()
            if destination in partners and destination not in seen:
                seen.add(destination)
                path.append((destination, list(partners[destination])))
                yield None

    def take_group(self, name: Name) -> Group:
        """Removes and returns a key, and all whose rows must not be written after its row."""
        group: Group = {}
        waiting = [name]
        while waiting:
            each = waiting.pop()
            if each in self.partners:
                group[each] = self.partners.pop(each)
                waiting.extend(group[each])
        return group

    def put_back(self, group: Group) -> None:
        """Undoes `take_group` for rows that may not be written."""
        for name, destinations in group.items():
            self.partners.setdefault(name, {}).update(destinations)
