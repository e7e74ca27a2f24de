"""Counters of one server, for INFO."""

from dataclasses import dataclass, field

from makoredis.base.errors import ClientError, CountedError
from resp.replies import Error

ERROR_CODES_MAX = 128
"""Scripts can make up any number of codes; what comes after these is counted as one."""
_CODE_LETTERS_MAX = 31
_OTHERS = "ERRORSTATS_OVERFLOW"


@dataclass(slots=True)
class Stats:
    """Since start or CONFIG RESETSTAT."""

    connections_received: int = 0
    rejected_connections: int = 0
    input_bytes: int = 0
    output_bytes: int = 0
    expiry_seconds: float = 0.0
    errors: dict[str, int] = field(default_factory=dict)
    """Error replies by their code."""
    denied: dict[str, int] = field(default_factory=dict)
    """Refusals by what was lacking: command, key, channel, auth."""
    turns: int = 0
    hits: int = 0
    misses: int = 0
    """Lookups of keys by reading commands."""

    def reset(self) -> None:
        """CONFIG RESETSTAT."""
        self.connections_received = self.rejected_connections = self.input_bytes = self.output_bytes = self.turns = 0
        self.expiry_seconds, self.hits, self.misses = 0.0, 0, 0
        self.errors, self.denied = {}, {}

    def error_reply(self, error: ClientError) -> Error:
        """The reply for an error, counted by its code."""
        errors: list[str] = []
        reply = reply_of(error, errors)
        for text in errors:
            self.count_error(text)
        return reply

    def count_error(self, text: str) -> None:
        """Counts an error reply by its code, which is its first word, or ERR if there is but one."""
        code, blank, _ = text[: _CODE_LETTERS_MAX + 1].partition(" ")
        if not blank:
            code = "ERR"
        if code not in self.errors and len(self.errors) >= ERROR_CODES_MAX:
            code = _OTHERS
        self.errors[code] = self.errors.get(code, 0) + 1


def reply_of(error: ClientError, errors: list[str]) -> Error:
    """The reply for an error. What `Stats.count_error` needs of it is appended to `errors`."""
    error.__traceback__ = None  # constants are raised again and again, and would gather tracebacks for ever
    if type(error) is not CountedError:
        # The text may quote any bytes, and a message to a peer takes only UTF-8.
        errors.append(error.text[: _CODE_LETTERS_MAX + 1].encode("utf-8", "replace").decode())
    return Error(error.text)
