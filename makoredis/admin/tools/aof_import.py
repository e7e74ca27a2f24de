"""Imports append-only files: a private server replays them, and its keys are imported as an RDB file.

So the target is checked before anything is written, and no command of the file, such as FLUSHALL, reaches its keys.
"""

from pathlib import Path
from tempfile import TemporaryDirectory

from makoredis.base.errors import Fatal
from makoredis.boot.start.serving import start
from makoredis.client.wire import Address, Failed
from makoredis.copying.from_redis.append_only import parts_in, replay_parts
from makoredis.copying.from_redis.export import export_file
from makoredis.copying.from_redis.private_server import private_server
from makoredis.copying.from_redis.rdb_import import Contents, import_contents
from makoredis.copying.loader.load import ending_with
from makoredis.server.config.config import Config
from makoredis.server.config.parameters import ParameterTable

DATABASES = 1024
"""The private server has so many."""


def parts_at(path: Path) -> list[Path]:
    """Returns the parts of a directory, a manifest or a file of commands, and none for any other file.

    Raises: Failed for a single part of several, OSError.
    """
    if path.is_dir() and len(manifests := list(path.glob("*.manifest"))) == 1:
        return parts_in(manifests[0])
    if path.suffix == ".manifest":
        return parts_in(path)
    with path.open("rb") as file:
        has_commands = file.read(1) in (b"*", b"#")
    manifest = path.with_name(f"{path.name.rsplit('.', 3)[0]}.manifest")  # a part is NAME.NUMBER.TYPE.FORMAT
    is_part = path.stem.endswith((".base", ".incr")) and manifest.exists()
    if is_part and any(part != path and part.stat().st_size for part in parts_in(manifest)):
        raise Failed(f"{path} is only one part of an append-only file; import {manifest}")
    return [path] if has_commands else []


def import_parts(address: Address, parts: list[Path], *, replaces: bool) -> Contents:
    """Returns what the files hold after their last command. Raises: Failed, Refused, OSError."""
    table = ParameterTable()
    table.set_at_start("databases", str(DATABASES))
    with TemporaryDirectory(prefix="makoredis-") as folder:
        keys = Path(folder) / "keys.rdb"
        with ending_with("nothing was imported"):
            try:
                with private_server(start, Config(table), Path(folder) / "data", 0, is_kept=False) as private:
                    replay_parts(private, parts, {}, may_be_truncated=True)
                    export_file(private, keys, pauses=False)
            except Fatal as error:
                raise Failed(str(error)) from None
        return import_contents(address, keys, replaces=replaces, parts=parts)
