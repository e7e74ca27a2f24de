"""What the library raises. After any of these but `UnknownOutcome`, nothing was written."""


class DatabaseError(Exception):
    """The base of the library's errors. By itself it is a refusal that a retry does not cure."""


class Conflict(DatabaseError):
    """Something that a transaction read has changed. `Database.run` retries on it."""


class Unavailable(DatabaseError):
    """No node, no leader, or too few replicas could be reached. A later retry is safe."""


class PositionLost(DatabaseError):
    """The change feed cannot resume from a position: it is too old, or another cluster's."""


class UnknownOutcome(DatabaseError):
    """No node has answered a write in time. All of it took effect, or none of it; read before repeating it."""
