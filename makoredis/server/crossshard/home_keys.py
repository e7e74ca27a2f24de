"""What a request may use while it runs at its home (`home_last`): the shard's free keys, and no client."""

from collections.abc import Callable, Sequence

from makoredis.commands.lua.run import RunEnded
from makoredis.commands.table import CommandRow
from makoredis.server.execute import limits
from makoredis.server.execute.bounds import CALLS_PER_LOOK, runs_anywhere
from makoredis.server.execute.values import Stored, stored_in
from makoredis.server.lookup.keys import Name
from makoredis.server.scripts.scripting import Limits, Scripting
from makoredis.txn.shard.participant import Participant


class HomeKeys(Limits):
    """Gives a workspace the leader's own values, and ends scripts that have to run on their client's node."""

    def __init__(self, participant: Participant, scripting: Scripting, awaited: dict[Name, None]) -> None:
        """
        Args:
            awaited: gets those of the keys that clients wait for.
        """
        super().__init__(is_shared=True)
        self.participant = participant
        self.scripting = scripting
        self.awaited = awaited
        self.is_shareable: Callable[[Name], bool] | None = None
        """Whether a key would hold up no other guest (`loan_exposure`); None if there is no other."""
        self.used: list[Name] = []
        self.is_crossed = False
        """Whether a script has been ended. The caller resets it."""
        self._calls = 0

    def admits(self, name: Name) -> bool:
        """Whether a key is in this shard, free and shareable."""
        is_free = self.participant.in_place.is_free([name], is_exclusive=True)
        return is_free and (self.is_shareable is None or self.is_shareable(name))

    def read(self, name: Name) -> Stored | None:
        """An admitted key's value and deadline. The value is not a copy, so changes to it have to be rolled back."""
        self.used.append(name)
        if name in self.participant.awaited.names:
            self.awaited[name] = None
        return stored_in(self.participant.space, name)

    def check(self, row: CommandRow, argv: Sequence[bytes]) -> None:
        self._calls += 1
        if self._calls % CALLS_PER_LOOK == 1:
            self.check_time()
        if not runs_anywhere(self.scripting.routes.by_name[row.name]):
            self._cross()

    def check_time(self) -> None:
        if self.scripting.running_seconds() > limits.PIPELINE_SECONDS_MAX:
            self._cross()

    def _cross(self) -> None:
        self.is_crossed = True
        raise RunEnded("ERR it is run once more elsewhere")  # nobody gets to see this
