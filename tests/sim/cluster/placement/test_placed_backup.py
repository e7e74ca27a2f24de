"""A backup through any node has all shards as of one moment, wherever their replicas are."""

from io import BytesIO
from pathlib import Path
from typing import Any

import hiredis
import pytest

from makoredis.base.ids import NodeId
from makoredis.copying.loader.backup_file import BackupFile
from makoredis.server.transfer import backups
from tests.sim.cluster.world import Client, World, in_turn

KEYS = [f"k{number}" for number in range(24)]


class Reader:
    """A connection with binary replies."""

    def __init__(self, world: World, node: int) -> None:
        self.world, self.client, self.parser = world, Client(world.node(node)), hiredis.Reader()

    def ask(self, text: str) -> Any:
        self.client.say(text.encode().split())
        while (reply := self.parser.gets()) is False:
            self.world.until(lambda: self.client.replies, 40_000)
            self.parser.feed(self.client.replies)
            self.client.replies = b""
        return reply

    def begin(self) -> None:
        self.ask("DBSIZE")
        reply = self.ask("MAKO BACKUP BEGIN")
        assert isinstance(reply, list), reply

    def download(self) -> BackupFile:
        file = BytesIO()
        while piece := self.ask("MAKO BACKUP READ"):
            file.write(piece)
        return BackupFile(file)


def placed(**settings: Any) -> World:
    return World(size=5, shards=4, replication_factor=3, labels=in_turn(5, zone="abcde"), **settings)


def values(file: BackupFile) -> set[int]:
    found = {key: space.by_id[0].get(key) for space in file.pieces() for key in space.by_id[0].keys()}  # noqa: SIM118
    return {int(found[key.encode()]) for key in KEYS}


def holds_nothing(world: World) -> bool:
    return not any(each.server.backups.is_waiting() for each in world.up())


@pytest.fixture(autouse=True)
def small_pieces(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(backups, "READ_BYTES", 3000)


def test_a_backup_under_load_is_of_one_moment() -> None:
    world = placed(log_bytes_per_checkpoint=4000)
    increment = [[b"MULTI"], *([b"INCR", key.encode()] for key in KEYS), [b"EXEC"]]
    writer = Client(world.node(1))

    def write() -> None:
        writer.say(*increment)
        world.clock.after(15_000, write)

    write()
    seen = set()
    for process in world.up():
        world.run(150)
        acknowledged = int(world.ask(2, "GET k0"))
        reader = Reader(world, process.id)
        reader.begin()
        (value,) = values(reader.download())
        assert acknowledged <= value and value not in seen
        seen.add(value)
        assert reader.ask("MAKO BACKUP END") == b"OK"
    assert not all(all(map(each.node.shards.holds, range(1, 5))) for each in world.up())
    world.until(lambda: holds_nothing(world))


def test_a_witness_backs_up_keys_functions_and_users_of_idle_shards() -> None:
    world = World(shards=3, witnesses=(NodeId(3),))
    library = "#!lua name=lib\nredis.register_function('f', function() return 1 end)"
    world.ask(1, ["FUNCTION", "LOAD", library], "ACL SETUSER ann on >word", *[f"SET {key} 7" for key in KEYS])
    world.ask(1, "CONFIG SET requirepass secret")
    world.run(8000)
    reader = Reader(world, 3)
    assert reader.ask("AUTH secret") == reader.ask("MAKO SNAPSHOT") == b"OK"
    reader.begin()
    file = reader.download()
    assert values(file) == {7} and list(file.head.libraries) == [b"lib"]
    assert set(file.head.settings) == {b"user ann", b"user default"} and "secret" not in repr(file.head)


def test_the_loss_of_a_source_ends_the_backup_with_an_error() -> None:
    world = placed()
    world.ask(1, *[f"SET {key} 7" for key in KEYS])
    stranger, source = world.stranger(1), world.leader(1)
    reader = Reader(world, stranger.id)
    reader.begin()
    source.crash()
    while isinstance(piece := reader.ask("MAKO BACKUP READ"), bytes):
        assert piece, "the file must not end"
    assert "start the backup again" in str(piece)
    world.run(5000)
    assert holds_nothing(world)
    reader.begin()
    assert values(reader.download()) == {7}
    reader.begin()
    stranger.crash()
    world.until(lambda: holds_nothing(world))


def test_no_backup_begins_while_a_shard_is_down() -> None:
    world = placed()
    stranger = world.stranger(1)
    for holder in world.holders(1):
        holder.crash()
    assert str(Reader(world, stranger.id).ask("MAKO BACKUP BEGIN")).startswith("TRYAGAIN")


def test_save_leaves_the_dump_of_a_node_that_lacks_shards(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    world = placed()
    stranger = world.stranger(1)
    monkeypatch.setattr(stranger, "log", lambda level, text: None)  # the simulation allows no logged error
    stranger.server.config.redis_directory = tmp_path
    (tmp_path / "dump.rdb").write_bytes(b"complete")
    assert "this node does not have all shards" in str(world.ask(stranger.id, "SAVE"))
    assert [each.read_bytes() for each in tmp_path.iterdir()] == [b"complete"]
