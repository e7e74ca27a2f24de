"""In which format the cluster writes its data: the latest that all its members read.

After an upgrade, node by node, whoever leads raises it (`members.in_format`) as soon as every member has said that it
reads the next one. Only then there may be anything that an earlier version would not understand, and from then on nodes
of such a version are refused. A node that stands alone does so when it starts.
"""

from collections.abc import Mapping

from makoredis.base import console
from makoredis.base.ids import NodeId
from makoredis.cluster.membership.members import in_format, notes_of
from makoredis.consensus.core import Status
from makoredis.consensus.types import Configuration
from makoredis.data.config import DataConfig
from makoredis.storage.layout import FORMAT_VERSION, FORMAT_WITH_LARGE_VALUES
from makoredis.storage.store import Store


def next_format(current: Configuration, own: NodeId, formats: Mapping[NodeId, int]) -> Configuration | None:
    """The configuration with the latest format that all members read; None if it has that.

    Args:
        formats: the latest that each of the others reads, as far as they have said so.
    """
    common = min([FORMAT_VERSION, *(formats.get(node, 1) for node in current.members() if node != own)])
    return in_format(current, common) if common > notes_of(current).format else None


class DataFormat:
    """What one node knows of it, and says in its directory."""

    def __init__(self, store: Store, config: DataConfig) -> None:
        self.store = store
        self.config = config
        self.number = 1
        config.has_large_values = False

    def follow(self, status: Status, *, is_alone: bool) -> None:
        """Takes over what the cluster has agreed on.

        Raises: StorageError.
        """
        number = FORMAT_VERSION if is_alone else notes_of(status.configuration).format
        if number == self.number or (not is_alone and status.configuration_index > status.commit_index):
            return
        self.number = number
        if number > self.store.identity.format_version:
            self.store.set_format(number)
            console.log("info", f"data is written in format {number} from now on, which earlier versions do not read")
        self.config.has_large_values = number >= FORMAT_WITH_LARGE_VALUES
