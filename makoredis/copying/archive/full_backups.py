"""Streams a full backup from a node into the archive, a piece at a time."""

import time
from collections.abc import Iterator

from makoredis.base.uptime import monotonic
from makoredis.client.wire import Address, Failed, Refused, Wire
from makoredis.cluster.topology.shard_set import METADATA
from makoredis.copying.archive.archive import Archive, Stopped
from makoredis.copying.archive.format import FullBackup, Manifest, Position, piece_name
from makoredis.copying.archive.nodes import describe
from makoredis.copying.loader.backup_file import NotABackup, as_file, read_backup
from makoredis.copying.loader.download import begin_backup

PIECE_BYTES = 8 << 20
BEGIN_SECONDS = 600.0
"""For the node's checkpoint."""
READ_SECONDS = 60.0
CATCH_UP_SECONDS = 5.0
WRITE_RETRY_SECONDS = 120.0
"""Then the backup is given up, because the node keeps old files for it."""


def begin_behind(wire: Wire, history: str, metadata_index: int, seconds: float = BEGIN_SECONDS) -> None:
    """Begins a backup. It does not say how far its node's metadata replica was, so that is checked beforehand.

    Raises: Refused.
    """
    deadline = monotonic() + CATCH_UP_SECONDS
    while (log := describe(wire, history).logs.get(METADATA)) is None or log.last_index < metadata_index:
        if monotonic() >= deadline:
            raise Refused("its metadata replica is behind")
        time.sleep(0.05)
    begin_backup(wire, monotonic() + seconds)
    wire.set_timeout(READ_SECONDS)


class Upload:
    """One full backup of the newest chain. It must have all that the segments before `first_segment` have."""

    def __init__(self, archive: Archive, manifest: Manifest, number: int, address: Address) -> None:
        assert manifest.cursor is not None
        self._archive = archive
        self._manifest = manifest
        self._positions: dict[int, Position] = manifest.cursor.positions
        self._number = number
        self._address = address
        self._pieces = self._bytes = 0

    def run(self) -> FullBackup:
        """Raises: Failed, Refused, Stopped."""
        manifest = self._manifest
        wire = Wire(self._address, READ_SECONDS)
        try:
            begin_behind(wire, manifest.history, self._positions[METADATA].index)
            head, frames = read_backup(as_file(self._uploaded(wire)))
            if any(part.index < self._positions.get(part.shard, Position(0)).index for part in head.shards):
                raise Failed("its replicas are behind the archive")
            for _ in frames:  # verifies them
                continue
            wire.ask(b"MAKO", b"BACKUP", b"END")
        except NotABackup as error:
            raise Failed(f"the node sent an invalid backup: {error}") from None
        finally:
            wire.close()
        ts = max(head.ts, (head.created_ms + 1) * 1000)  # its definitions and users are of the later time
        chain, first = manifest.chains[-1].number, manifest.next_segment
        return FullBackup(manifest.run, self._number, chain, first, ts, self._pieces, self._bytes, manifest.log_bytes)

    def _uploaded(self, wire: Wire) -> Iterator[bytes]:
        """What the node sends. The archive has all of it when the last item has been taken."""
        waiting = bytearray()
        while True:
            if self._archive.stop.is_set():
                raise Stopped
            data = wire.ask(b"MAKO", b"BACKUP", b"READ")
            assert isinstance(data, bytes)
            waiting += data
            if len(waiting) >= PIECE_BYTES or (waiting and not data):
                name = piece_name(self._manifest.run, self._number, self._pieces)
                self._archive.write(name, bytes(waiting), WRITE_RETRY_SECONDS)
                self._pieces, self._bytes = self._pieces + 1, self._bytes + len(waiting)
                waiting.clear()
            if not data:
                return
            yield data
