"""MODULE: none can be loaded. Clients and tools look in the list for the types that they need."""

from typing import TYPE_CHECKING

from makoredis.base.errors import ClientError
from makoredis.server.lookup.routes import session_command
from makoredis.server.sessions.session import Session
from makoredis.version import MODULES
from resp.replies import Map, Reply

if TYPE_CHECKING:
    from makoredis.server.server import Server


def built_in() -> list[Reply]:
    """What Redis 8 says of the modules that it contains."""
    return [
        Map([(b"name", name.encode()), (b"ver", version), (b"path", b""), (b"args", [])])
        for name, version in MODULES.items()
    ]


@session_command("MODULE|LIST", "Returns all loaded modules.")
def module_list(server: "Server", session: Session) -> Reply:
    return built_in()


@session_command("MODULE|LOADEX", "Loads a module using extended parameters.")
@session_command("MODULE|LOAD", "Loads a module.")
def module_load(server: "Server", session: Session, path: bytes, *arguments: bytes) -> Reply:
    raise ClientError("ERR Error loading the extension. makoredis loads no modules.")


@session_command("MODULE|UNLOAD", "Unloads a module.")
def module_unload(server: "Server", session: Session, name: bytes) -> Reply:
    raise ClientError("ERR Error unloading module: no such module with that name")
