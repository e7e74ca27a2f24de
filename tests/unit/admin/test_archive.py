"""The parts of continuous backup that need no cluster."""

from contextlib import closing
from io import BytesIO
from pathlib import Path
from typing import Any
from zlib import crc32

import pytest
import yaml

from makoredis.admin.ctl import options
from makoredis.base.record import changed, wire_encode
from makoredis.client.wire import Failed
from makoredis.cluster.checkpoints.backup import FORMAT_VERSION, BackupHead, ShardPart, beginning
from makoredis.cluster.checkpoints.frames import ending
from makoredis.cluster.checkpoints.log_retention import KeptLog
from makoredis.cluster.topology.shard_set import ShardSet, Tombstone, first_set
from makoredis.copying.archive.archive import Archive
from makoredis.copying.archive.follower import Follower, Gap
from makoredis.copying.archive.format import Chain, Cursor, Flush, FullBackup, Manifest, Position, Segment, piece_name
from makoredis.copying.archive.moments import duration_us, moment_text, parse_moment
from makoredis.copying.archive.pruning import garbage_among, pruned
from makoredis.copying.archive.replay import ArchivedMoment
from makoredis.copying.archive.sealing import Damaged, read_key, seal, unseal
from makoredis.copying.archive.stores import DirectoryStore
from makoredis.copying.spool import Spool
from makoredis.data.effects import SetString
from makoredis.server.transfer.archives import Description, Entries, ReadRequest
from makoredis.txn.encoding import encode_payload
from makoredis.txn.entries import ClosedEpochs, CrossShard, EntryPayload, TransactionRecord
from makoredis.txn.watermark.messages import Watermark

MOMENT = 1_798_364_467_250_000
KEY = bytes(range(32))


@pytest.mark.parametrize(
    ("text", "ts"),
    [
        ("2026-12-27T09:41:07.250Z", MOMENT),
        ("2026-12-27 10:41:07.25+01:00", MOMENT),
        ("2026-12-27 04:41:07.25 -0500", MOMENT),
        ("2026-12-27 09:41:07.250 UTC", MOMENT),
        (moment_text(MOMENT - 1), MOMENT - 1),
        ("10 minutes ago", MOMENT - 600_000_000),
        ("1h 30m ago", MOMENT - 5_400_000_000),
        ("latest", None),
    ],
)
def test_moments(text: str, ts: int | None) -> None:
    assert parse_moment(text, MOMENT) == ts


@pytest.mark.parametrize(
    ("words", "error"),
    [
        ("restore --at 2026-12-27T09:41:07 x", "has no time zone"),
        ("restore --at yesterday x", "is not a time"),
        ("restore --at 9999-12-31T23:59-12:00 x", "out of range"),
        ("archive --keep 7 x", "is not a duration"),
        ("archive --full-every 0s x", "less than a second"),
        ("archive --node-log-max 0 x", "not a positive size"),
    ],
)
def test_bad_arguments(words: str, error: str, capsys: pytest.CaptureFixture[str]) -> None:
    with pytest.raises(SystemExit):
        options.parse(words.split())
    assert error in capsys.readouterr().err


def test_the_defaults() -> None:
    parsed = options.parse(["archive", "x"])
    assert (parsed.keep, parsed.full_every, parsed.node_log_max) == (duration_us("1 week"), duration_us("1d"), 1 << 30)


@pytest.mark.parametrize("key", [None, KEY])
def test_every_changed_byte_and_another_name_are_noticed(key: bytes | None) -> None:
    sealed = seal(b"secret" * 20, "a", key)
    assert unseal(sealed, "a", key, "") == b"secret" * 20
    wrong = [sealed[:at] + bytes([sealed[at] ^ 1]) + sealed[at + 1 :] for at in range(len(sealed))]
    for content, label in [(sealed, "b"), (b"", "a"), (sealed[:-1], "a"), *((each, "a") for each in wrong)]:
        with pytest.raises(Damaged):
            unseal(content, label, key, "")


def test_keys(tmp_path: Path) -> None:
    for sealed_with, key, error in [(KEY, None, "pass --key-file"), (None, KEY, "not encrypted"), (KEY, b"x", "wrong")]:
        with pytest.raises(Failed, match=error):
            unseal(seal(b"", "a", sealed_with), "a", key, "")
    (tmp_path / "key").write_text("short")
    with pytest.raises(Failed, match="a key file has 32 to"):
        read_key(tmp_path / "key")


# -- pruning


def backup(number: int, chain: int, first_segment: int, ts: int) -> FullBackup:
    return FullBackup(1 if first_segment < 20 else 3, number, chain, first_segment, ts, 1, 0, 0)


MANIFEST = Manifest(
    "id",
    "history",
    runs=[(0, 1), (20, 3)],
    next_segment=40,
    chains=[Chain(1, 20, 300, "a gap"), Chain(2, 40, 1000)],
    backups=[backup(1, 1, 0, 100), backup(2, 1, 10, 200), backup(1, 2, 20, 500), backup(2, 2, 30, 800)],
    flushes=[Flush(250, [0]), Flush(600, [0])],
)


def test_pruning_keeps_every_moment_that_is_wanted_and_no_other_backup() -> None:
    for keep in range(0, 1100, 50):
        left = pruned(MANIFEST, keep)
        needed = [MANIFEST.backup_for(ts) for ts in range(1000 - keep, 1001)]
        assert [left.backup_for(ts) for ts in range(1000 - keep, 1001)] == needed
        assert set(left.backups) == set(needed) - {None}
        numbers = range(left.backups[0].first_segment, 40)
        assert list(map(left.segment_name, numbers)) == list(map(MANIFEST.segment_name, numbers))


def test_only_garbage_is_swept() -> None:
    garbage = ["log/000001-000000000019", "log/000002-000000000020", "full/000001-000002-000000"]
    garbage += ["full/000003-000003-000000", "full/000003-000001-000000.new"]
    kept = ["log/000003-000000000020", "log/000003-000000000041", "log/000003-000000000041.new", "log/notes.txt"]
    kept += ["full/000003-000001-000000", "log/000004-000000000001", "full/000004-000001-000000"]
    assert list(garbage_among(iter(kept + garbage), pruned(MANIFEST, 500))) == garbage


# -- the restorable timestamp


class FakeNode:
    """Has one more entry of each group, with the given `closed_ts`."""

    paused_until = 0.0

    def __init__(self, closed: dict[int, int], set_version: int) -> None:
        self.closed, self.set_version = closed, set_version

    def read(self, request: ReadRequest) -> Entries:
        index = request.after_index + 1
        payload = encode_payload(EntryPayload(1, self.closed[request.shard], []))
        return Entries([(index, payload)], index, 1, False, self.set_version)


def fetch(known: ShardSet, closed: dict[int, int], heard_version: int = 1, recoveries: int = 0) -> Any:
    cursor = Cursor({shard: Position(0) for shard in (0, 1, 2)}, 2, 1, 0)
    description = Description("", 1, [1], known, dict.fromkeys(closed, KeptLog(0, 9)), [], recoveries)
    answers: Any = {FakeNode(closed, heard_version): description}
    return Follower().fetch("", cursor, 5, answers)


def test_the_restorable_timestamp_waits_for_every_group() -> None:
    two, three = first_set(2, version=1), first_set(3, version=2)
    assert fetch(two, {0: 30, 1: 20, 2: 40}).segment.end_ts == 20
    assert fetch(two, {0: 10, 1: 20, 2: 40}).segment.end_ts == 10
    assert fetch(two, {0: 30, 1: 20}).segment.end_ts == 5, "a shard is down"
    assert fetch(two, {0: 30, 1: 20, 2: 40}, heard_version=2).segment.end_ts == 5, "an unknown shard may exist"
    assert fetch(three, {0: 30, 1: 20, 2: 40, 3: 15}, heard_version=2).segment.end_ts == 15
    with pytest.raises(Gap, match="lost majority"):
        fetch(two, {0: 30, 1: 20, 2: 40}, recoveries=1)


def test_a_removed_shard_counts_until_its_last_transaction_is_archived() -> None:
    fact = ClosedEpochs(2, 0, 1, 7)
    known = changed(first_set(2, version=4), shards=[1], tombstones=[Tombstone(2, [], Watermark(2, 2, 12, [fact]))])
    assert fetch(known, {0: 30, 1: 20, 2: 11}).segment.end_ts == 11
    finished = fetch(known, {0: 30, 1: 20, 2: 12})
    assert (finished.segment.end_ts, finished.segment.facts, list(finished.cursor.positions)) == (20, [fact], [0, 1])


# -- replay


def test_a_replay_leaves_out_what_is_void_later_or_of_a_removed_shard(tmp_path: Path) -> None:
    def entry(index: int, ts: int, key: bytes, *depends: tuple[int, int, int]) -> tuple[int, bytes]:
        cross = CrossShard((1, ts), list(depends)) if depends else None
        return index, encode_payload(EntryPayload(1, 0, [TransactionRecord(ts, [SetString(0, key, b"")], cross=cross)]))

    head = BackupHead(FORMAT_VERSION, "", "", 0, 0, 0, 0, 1, b"", 10, [ShardPart(1, 0, 1, b"")])
    first = [entry(1, 5, b"in the backup"), entry(2, 30, b"later"), entry(3, 12, b"final", (3, 1, 12))]
    first.append(entry(4, 14, b"void", (3, 1, 14)))
    segments = [
        Segment(11, {1: first, 2: [entry(9, 8, b"removed")], 3: [entry(1, 12, b"added")]}, []),
        Segment(20, {}, [ClosedEpochs(3, 0, 1, 13)]),
    ]
    full = FullBackup(1, 1, 1, 0, 10, 1, 0, 0)
    archive = Archive(DirectoryStore(tmp_path), None, 0)
    manifest = archive.commit(Manifest("id", "", [(0, 1)], chains=[Chain(1, 3, 40)], backups=[full]))
    archive.write(piece_name(1, 1, 0), beginning(head) + ending(1, crc32(beginning(head))))
    for number, segment in enumerate(segments):  # the third is missing, and not needed
        archive.write(manifest.segment_name(number), wire_encode(segment))

    with closing(Spool()) as spool:
        replay = ArchivedMoment(BytesIO(), spool, 20, lambda size: None)
        replay.download(archive, manifest, full)
        keys = [key for space in replay.backup.pieces() for key in list(space.by_id[0].keys())]
    assert keys == [b"final", b"added"]


# -- conf/deploy


def test_the_deployments_run_valid_command_lines() -> None:
    deploy = Path(__file__).parents[3] / "conf/deploy"
    objects = list(yaml.safe_load_all((deploy / "kubernetes-archive.yml").read_text()))
    (container,) = objects[-1]["spec"]["template"]["spec"]["containers"]
    unit = (deploy / "makoredis-archive.service").read_text().partition("ExecStart=")[2].splitlines()[0]
    unit = unit.replace("${PLACE}", "s3://bucket/prod").replace("$OPTIONS", "--keep 7d")
    for words in (container["args"], unit.split()[1:]):
        parsed = options.parse(words)
        assert parsed.command == "archive" and parsed.key_file.endswith("/key")
    validator = pytest.importorskip("kubernetes_validate.utils")
    for each in objects:
        validator.validate(each, validator.latest_version(), strict=True)
