"""Peers rely on two of a node's settings, so the directory remembers them when a restart changes them."""

import time
from collections.abc import Callable, Iterable, Mapping
from contextlib import suppress

from makoredis.base.errors import StorageError
from makoredis.base.ids import NodeId
from makoredis.cluster.net.messages import Hello
from makoredis.cluster.settings import NodeSettings
from makoredis.storage.store import Store


def adopt_settings(store: Store, settings: NodeSettings, databases: int, progress: Callable[[str], None]) -> int:
    """Records the settings of a node that starts. Returns how many databases its clients may use.

    If the election timeout was lowered, a leader may still hold a lease for the former one, so this waits that long.

    Raises: StorageError.
    """
    former, election_ms = store.identity, round(1000 * settings.election_ticks * settings.tick_seconds)
    if (wait_ms := former.election_ms) > election_ms:
        progress(f"election_ms was lowered: waiting {wait_ms} ms for the leases of the former value to end")
        time.sleep(wait_ms / 1000)
    usable = min(former.databases or databases, databases)
    if (election_ms, usable) != (former.election_ms, former.databases):
        store.keep_settings(election_ms, usable)
    return usable


def usable_databases(store: Store, databases: int, peers: Iterable[NodeId], hellos: Mapping[NodeId, Hello]) -> int:
    """Returns how many databases clients may use. That number rises when every peer has stated a higher one."""
    stated = [hellos[peer].databases if peer in hellos else 0 for peer in peers]
    if (common := min([databases, *stated])) > store.identity.databases:
        with suppress(StorageError):  # the next call tries again
            store.keep_settings(store.identity.election_ms, common)
    return store.identity.databases
