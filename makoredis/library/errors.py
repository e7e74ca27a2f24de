"""What the library raises. After any of these but `UnknownOutcome`, nothing was written."""


class DatabaseError(Exception):
    """The base of the library's errors. By itself it is a refusal that a retry does not cure."""


class Conflict(DatabaseError):
    """Something that a transaction read has changed. `Database.run` retries on it."""


class Unavailable(DatabaseError):
    """No node, or no leader, could be reached. A later retry is safe."""


class UnknownOutcome(DatabaseError):
    """The reply to a write was lost. All of the write took effect, or none of it; read before repeating it."""
