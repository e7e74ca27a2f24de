"""Which of a backup's users and parameters a restore sets."""

from collections.abc import Iterable

from makoredis.client.wire import Failed, Words, error_text
from makoredis.copying.loader.capacity import Capacity
from makoredis.copying.loader.sizes import Sizes
from makoredis.copying.loader.target import Target, as_dict
from makoredis.server.config.parameters import PARAMETERS
from makoredis.server.settings.model import DEFAULT_USER, ENCODING_LIMITS, USER, Entries
from makoredis.server.users.user import DEFAULT, user_from
from resp.replies import Error

_UNRESTRICTED = {"on", "nopass", "~*", "&*", "+@all"}
_OF_MEMORY = {b"maxmemory": "maxmemory", b"maxmemory-policy": "maxmemory_policy", b"cold-values": "cold_values"}
"""With their fields in INFO."""


def is_of_users(key: bytes) -> bool:
    return key.startswith(USER) or key == b"acl-pubsub-default"


def is_encoding_limit(key: bytes) -> bool:
    return key.decode("latin-1") in ENCODING_LIMITS


def has_users(target: Target) -> bool:
    """Whether anyone has changed who may do what. A refusal to tell is proof of that."""
    lines = target.look(b"ACL", b"LIST")
    if lines is None or len(lines) > 1:
        return True
    return {rule for rule in lines[0].split()[2:] if "sanitize" not in rule} != _UNRESTRICTED


def present_values(keys: Iterable[bytes], target: Target) -> dict[bytes, bytes]:
    """Returns the target's values of some parameters, as far as it shows them."""
    replies = target.send([(0, (b"CONFIG", b"GET", key)) for key in keys])
    return {reply[0]: reply[1] for reply in replies if isinstance(reply, list) and len(reply) == 2}


def own_parameters(entries: Entries, of_files: Entries, target: Target) -> set[bytes]:
    """Returns the parameters of a backup in whose place the target keeps its own.

    It keeps what its files state. The source's files describe the source's machine, so they also yield to any other
    choice of the target, and their parameters on memory apply together or not at all.
    """
    status = as_dict(target.look(b"MAKO", b"STATUS", b"LOCAL") or [])
    stated = {name.encode() for name in status.get("stated_parameters", ())}
    present = present_values({*_OF_MEMORY, *(key for key in of_files if not is_of_users(key))}, target)
    chosen = stated | {key for key, value in present.items() if value.decode() != PARAMETERS[key.decode()].default}
    if not chosen.isdisjoint(_OF_MEMORY):
        chosen |= _OF_MEMORY.keys()
    return {key for key in (stated & entries.keys()) | (chosen & of_files.keys()) if not is_of_users(key)}


def unsuitable(entries: Entries, capacity: Capacity, sizes: Sizes) -> dict[bytes, str]:
    """The parameters with which this target would lose the restored keys or take no writes, each with the reason."""
    values = {key: value[0].decode("latin-1") for key, value in entries.items() if value and not key.startswith(USER)}
    reasons: dict[bytes, str] = {}
    memory = {field: values[key] for key, field in _OF_MEMORY.items() if key in values}
    if not capacity.has(memory) and capacity.shortage(sizes, memory, flushes=True):
        reasons |= {key: "the restored keys might not fit" for key in _OF_MEMORY if key in values}
    if capacity.followers is not None and int(values.get(b"min-replicas-to-write", 0)) > capacity.followers:
        reasons[b"min-replicas-to-write"] = "the target has too few replicas"
    return reasons


def commands_of(entries: Entries, target: Target) -> list[Words]:
    """The target keeps its other users."""
    commands: list[Words] = []
    for key, value in entries.items():
        name = key.removeprefix(USER)
        if value is None:
            commands.append((b"ACL", b"DELUSER", name))
        elif name == key:
            commands.append((b"CONFIG", b"SET", name, *value))
        else:
            if key == DEFAULT_USER and _outdates_requirepass(value, target):
                commands.append((b"CONFIG", b"SET", b"requirepass", b""))
            commands.append((b"ACL", b"SETUSER", name, b"reset", *value))
    return commands


def _outdates_requirepass(rules: list[bytes], target: Target) -> bool:
    """Whether CONFIG GET would go on showing a password that no longer works. A backup has only hashes."""
    (reply,) = target.send([(0, (b"CONFIG", b"GET", b"requirepass"))])
    password = reply[1] if isinstance(reply, list) and reply else b""
    return bool(password) and not user_from(DEFAULT, rules).accepts(password)


def _needs_transaction(commands: list[Words]) -> bool:
    """Parameters alone fit into one CONFIG SET."""
    return any(words[0] != b"CONFIG" for words in commands)


def check_transactions(commands: list[Words], target: Target) -> None:
    """Raises: Failed if `apply` could not begin or end its transaction, Refused."""
    for reply in target.wire().ask_all([(b"MULTI",), (b"EXEC",)]) if _needs_transaction(commands) else ():
        if isinstance(reply, Error):
            raise Failed(target.explained(error_text(reply)))


def apply(commands: list[Words], target: Target) -> None:
    """In one transaction, because they may end the connection or take its rights. Raises: Failed, Refused."""
    if not commands:
        return
    requests = [(b"MULTI",), *commands, (b"EXEC",)]
    if not _needs_transaction(commands):
        requests = [(b"CONFIG", b"SET", *(word for words in commands for word in words[2:]))]
    *queued, executed = target.wire().ask_all(requests)
    for reply in (*queued, *(executed if isinstance(executed, list) else [executed])):
        if isinstance(reply, Error):
            raise Failed(f"users or parameters cannot be restored: {target.explained(error_text(reply))}")
