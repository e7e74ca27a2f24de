"""The three kinds of error, and no fourth.

* `ClientError`: the client's doing. Deterministic; becomes an error reply with Redis's exact text.
* `Retryable`: true now, maybe not in a moment. Retried inside, or turned into a redirect or try-again reply.
* `Fatal`: an invariant is broken or the disk failed. The node stops with the message, because going on could lose
  something acknowledged.
"""

from makoredis.base.ids import NodeId


class ClientError(Exception):
    """An error reply. `text` starts with the code: `ERR …`, `WRONGTYPE …`."""

    def __init__(self, text: str) -> None:
        super().__init__(text)
        self.text = text


class ReplyTooLong(ClientError):
    """A reply would exceed its client's limit. The command, or its whole block or script, is rolled back."""

    def __init__(self) -> None:
        super().__init__("ERR the reply would be too long; ask for less, or see maxmemory-clients")


class CountedError(ClientError):
    """An error of a command in a script that the script passes on: it was counted when it arose."""


class SubcommandError(ClientError):
    """A number of arguments that a subcommand's arity lets through, and the subcommand does not."""

    def __init__(self, container: str, subcommand: str) -> None:
        super().__init__(
            f"ERR unknown subcommand or wrong number of arguments for '{subcommand}'. Try {container} HELP."
        )
        self.container = container

    def as_sent(self, word: bytes) -> "SubcommandError":
        """The same, with the subcommand as the client has written it."""
        return SubcommandError(self.container, printable(word))


class Retryable(Exception):
    """The request was not executed; the same request may succeed later or elsewhere."""


class NotLeader(Retryable):
    """This replica does not lead its shard. `hint` is the leader it last heard of, None when unknown."""

    def __init__(self, hint: NodeId | None) -> None:
        super().__init__(f"not the leader (hint: {hint})")
        self.hint = hint


class Busy(Retryable):
    """A bounded queue is full: nothing was done."""


class Fatal(Exception):
    """The node must stop. The message names the place and what to do."""


class Diverged(Fatal):
    """A replica has committed an entry that its leader does not have, so a majority has lost that entry."""

    def __init__(self, what: str) -> None:
        super().__init__(f"{what}; to give up this node's data for that of the others, start it with --repair")
        self.what = what


class StorageError(Fatal):
    """The log or the state on disk cannot be read or written."""


class Unreadable(StorageError):
    """A value that is only on disk cannot be read. A step that meets it is rolled back with an error reply."""

    code = "ERR"
    """The first word of that reply."""


class NotInExcerpt(Unreadable):
    """A command needs elements of a list or stream that were not sent to the node that runs it."""


class BadValue(Unreadable):
    """A key is marked as damaged (`makoredis.data.damage`)."""

    def __init__(self, reason: str) -> None:
        super().__init__(f"the value of this key is damaged ({reason}); DEL or SET replaces it")


class TooLarge(Unreadable):
    """A write would make a value too large to be read back from the disk."""

    code = "OOM"


def printable(raw: bytes) -> str:
    """A client's bytes inside an error text, which come out as they are: up to the first zero byte, where C's strings
    end."""
    return raw.partition(b"\0")[0].decode(errors="surrogateescape")
