"""COMMAND: what the server knows of its commands. redis-cli's hints and cluster clients read it."""

from collections import deque
from collections.abc import Sequence
from typing import TYPE_CHECKING, Any

from makoredis.base.errors import ClientError
from makoredis.cluster.jobs import Steps
from makoredis.commands.arguments import SYNTAX_ERROR
from makoredis.commands.glob import matches
from makoredis.commands.table import TABLE, CommandRow, KeyPositions, KeySpec, documents
from makoredis.server.lookup.routes import NO_REPLY, session_command
from makoredis.server.sessions.client import Client
from makoredis.server.sessions.session import Session
from makoredis.server.users.categories import ALL_CATEGORIES, categories_of
from resp.encode import encode
from resp.replies import Map, Raw, Reply, SetReply, Simple

if TYPE_CHECKING:
    from makoredis.server.server import Server


@session_command("COMMAND", "Returns detailed information about all commands.")
def command(server: "Server", session: Client, *ignored: bytes) -> Reply:
    return _of_all(server, session, is_docs=False)


@session_command("COMMAND|COUNT", "Returns a count of commands.")
def command_count(server: "Server", session: Client) -> Reply:
    return len(_top_level(server))


@session_command("COMMAND|INFO", "Returns information about one, multiple or all commands.")
def command_info(server: "Server", session: Client, *names: bytes) -> Reply:
    if not names:
        return command(server, session)
    return [_info(server, _table_name(name)) for name in names]


@session_command("COMMAND|DOCS", "Returns documentary information about one, multiple or all commands.")
def command_docs(server: "Server", session: Client, *names: bytes) -> Reply:
    if not names:
        return _of_all(server, session, is_docs=True)
    return _described(server, [name for name in map(_table_name, names) if _exists(server, name)], is_docs=True)


def _described(server: "Server", names: list[str], *, is_docs: bool) -> Map | list[Reply]:
    """Builds each description once, however often it is named."""
    found = {name: _docs(server, name) if is_docs else _info(server, name) for name in set(names)}
    if is_docs:
        return Map([(name.lower().encode(), found[name]) for name in names])
    return [found[name] for name in names]


def _of_all(server: "Server", session: Client, *, is_docs: bool) -> Reply:
    """The reply never changes, and takes over 10 ms to build. So a job builds it once, unless EXEC cannot wait."""
    if not isinstance(session, Session) or server.scripting.run_of_now is not None:  # a script has its own protocol
        return _described(server, _top_level(server), is_docs=is_docs)
    known, key = server.routes.descriptions, (is_docs, session.protocol)
    if key not in known and session.in_exec:
        deque(_encode_all(server, *key), maxlen=0)
    if key in known:
        return Raw(known[key])

    def steps() -> Steps:
        yield from _encode_all(server, *key)
        server.clients.reply(session, known[key])

    server.clients.waits.hold(session)
    server.node.jobs.start("command", steps())
    return NO_REPLY


def _encode_all(server: "Server", is_docs: bool, protocol: int) -> Steps:
    """Encodes one command in each step, until this job or another one has the whole reply."""
    known, names = server.routes.descriptions, _top_level(server)
    kind, count = (b"%", len(names)) if is_docs and protocol == 3 else (b"*", len(names) * (1 + is_docs))
    parts = [b"%b%d\r\n" % (kind, count)]
    for name in names:
        yield None
        if (is_docs, protocol) in known:
            return
        parts.append(encode(_described(server, [name], is_docs=is_docs), protocol).partition(b"\r\n")[2])
    known[is_docs, protocol] = b"".join(parts)


@session_command("COMMAND|LIST", "Returns a list of command names.")
def command_list(server: "Server", session: Client, *options: bytes) -> Reply:
    names = [name.lower().encode() for name in sorted({*server.routes.by_name, *server.routes.containers})]
    if not options:
        return names
    if len(options) != 3 or options[0].upper() != b"FILTERBY":
        raise SYNTAX_ERROR
    how, value = options[1].upper(), options[2]
    if how == b"PATTERN":
        return [name for name in names if matches(value.lower(), name)]
    if how == b"ACLCAT":
        category = value.decode("latin-1").lower()
        return [name for name in names if category in categories_of(TABLE[name.decode().upper()])]
    if how == b"MODULE":
        return []
    raise SYNTAX_ERROR


@session_command("COMMAND|GETKEYS", "Extracts the key names from an arbitrary command.")
def command_getkeys(server: "Server", session: Client, *argv: bytes) -> Reply:
    return [argv[at] for at, _ in _key_positions(server, argv)]


@session_command("COMMAND|GETKEYSANDFLAGS", "Extracts the key names and access flags for an arbitrary command.")
def command_getkeysandflags(server: "Server", session: Client, *argv: bytes) -> Reply:
    return [[argv[at], _key_flags(spec, _USES)] for at, spec in _key_positions(server, argv)]


def _key_positions(server: "Server", argv: Sequence[bytes]) -> KeyPositions:
    try:
        row = server.routes.find_any_arity(argv).row
    except ClientError:
        raise ClientError("ERR Invalid command specified") from None
    has_conditions = row.name == "EXEC" and len(argv) > 1
    if not has_conditions and all("NOT_KEY" in spec.flags for spec in row.key_specs):  # channels stand where keys would
        raise ClientError("ERR The command has no key arguments")
    if not row.accepts(len(argv)):
        raise ClientError("ERR Invalid number of arguments specified for command")
    found = row.key_positions(argv)
    if not found and "no_mandatory_keys" not in row.flags:
        raise ClientError("ERR Invalid arguments specified for command")
    return found


def _table_name(raw: bytes) -> str:
    return raw.decode("latin-1").upper()


def _top_level(server: "Server") -> list[str]:
    return sorted({name.split("|")[0] for name in server.routes.by_name})


def _exists(server: "Server", name: str) -> bool:
    return name in server.routes.by_name or name in server.routes.containers


def _subcommands(server: "Server", name: str) -> list[str]:
    if name not in server.routes.containers:  # few are; looking for all the others' took a tenth of a second
        return []
    return sorted(sub for sub in server.routes.by_name if sub.startswith(name + "|"))


def _info(server: "Server", name: str) -> Reply:
    if not _exists(server, name):
        return None
    row = TABLE[name]
    first, last, step = _legacy_range(row)
    subcommands = _subcommands(server, name)
    return [
        name.lower().encode(),
        row.arity,
        SetReply([Simple(flag.encode()) for flag in _shown_flags(row)]),
        first,
        last,
        step,
        SetReply([Simple(b"@" + category.encode()) for category in _shown_categories(row)]),
        SetReply([tip.lower().encode() for tip in row.row.get("command_tips", ())]),
        SetReply([_key_spec(spec) for spec in row.key_specs]),
        [_info(server, sub) for sub in subcommands] if subcommands else SetReply([]),
    ]


_FLAGS = (
    *("write", "readonly", "denyoom", "module", "admin", "pubsub", "noscript", "blocking", "loading", "stale"),
    *("skip_monitor", "skip_slowlog", "asking", "fast", "no_auth", "no_mandatory_keys", "no_async_loading", "no_multi"),
    *("movablekeys", "allow_busy"),
)
"""Those that COMMAND shows, in Redis's order."""


def _shown_flags(row: CommandRow) -> list[str]:
    flags = row.flags | {"movablekeys"} if _has_movable_keys(row) else row.flags
    return [flag for flag in _FLAGS if flag in flags]


def _shown_categories(row: CommandRow) -> list[str]:
    categories = categories_of(row)
    return [category for category in ALL_CATEGORIES if category in categories]


def _has_movable_keys(row: CommandRow) -> bool:
    """Whether first key, last key and step don't say where all the keys are."""
    return any(
        spec.keyword or spec.is_counted or spec.is_unknown or "INCOMPLETE" in spec.flags for spec in row.key_specs
    )


_USES = ("RO", "RW", "OW", "RM", "ACCESS", "UPDATE", "INSERT", "DELETE")
"""What is done with a key."""
_KEY_FLAGS = (*_USES, "NOT_KEY", "INCOMPLETE", "VARIABLE_FLAGS")
"""Those of a rule that finds keys, in Redis's order."""


def _key_flags(spec: KeySpec, shown: Sequence[str] = _KEY_FLAGS) -> SetReply:
    flags = [flag for flag in shown if flag in spec.flags]
    return SetReply([Simple((flag if len(flag) == 2 else flag.lower()).encode()) for flag in flags])


def _legacy_range(row: CommandRow) -> tuple[int, int, int]:
    """First key, last key, step as COMMAND gave them before key specs: of the plain ranges only."""
    ranges = [spec for spec in row.key_specs if not (spec.keyword or spec.is_counted or spec.is_unknown)]
    if not ranges:
        return 0, 0, 0
    ends = [spec.begin + spec.last if spec.last >= 0 else spec.last for spec in ranges]
    return ranges[0].begin, ends[-1] if ends[-1] < 0 else max(ends), ranges[0].step


def _key_spec(spec: KeySpec) -> Reply:
    if spec.keyword:
        begin = _search(b"keyword", keyword=spec.keyword, startfrom=spec.begin)
    else:
        begin = _search(b"index", index=spec.begin)
    if spec.is_unknown:
        begin = find = _search(b"unknown")
    elif spec.is_counted:
        find = _search(b"keynum", keynumidx=spec.count_at, firstkey=spec.first, keystep=spec.step)
    else:
        find = _search(b"range", lastkey=spec.last, keystep=spec.step, limit=spec.limit)
    rule: list[tuple[Any, Any]] = [(b"flags", _key_flags(spec)), (b"begin_search", begin), (b"find_keys", find)]
    return Map([(b"notes", spec.notes.encode()), *rule] if spec.notes else rule)


def _search(kind: bytes, **spec: Reply) -> Map:
    return Map([(b"type", kind), (b"spec", Map([(name.encode(), value) for name, value in spec.items()]))])


def _docs(server: "Server", name: str) -> Reply:
    route, row = server.routes.by_name.get(name), TABLE[name]
    summary = route.summary if route is not None else f"A container for {name.lower()} commands."
    pairs: list[tuple[Any, Any]] = [
        (b"summary", summary.encode()),
        (b"since", row.since.encode()),
        (b"group", row.group.replace("_", "-").encode()),
    ]
    document = documents().get(name, {})
    if "complexity" in document:
        pairs.append((b"complexity", document["complexity"].encode()))
    if "deprecated_since" in row.row:
        pairs.append((b"deprecated_since", row.row["deprecated_since"].encode()))
        if row.row.get("replaced_by"):
            pairs.append((b"replaced_by", row.row["replaced_by"].encode()))
    arguments = document.get("arguments") or [_unknown_argument(each) for each in row.row.get("arguments", ())]
    if arguments:
        pairs.append((b"arguments", [_argument(argument) for argument in arguments]))
    subcommands = _subcommands(server, name)
    if subcommands:
        docs = Map([(sub.lower().encode(), _docs(server, sub)) for sub in subcommands])
        pairs.append((b"subcommands", docs))
    return Map(pairs)


def _unknown_argument(name: str) -> dict[str, Any]:
    """An argument of which only the name is known."""
    return {"name": name, "type": "key" if name in ("key", "destination", "source") else "string"}


def _argument(argument: dict[str, Any]) -> Reply:
    name, kind, parts = argument["name"].encode(), argument["type"].encode(), argument.get("arguments")
    pairs: list[tuple[Any, Any]] = [(b"name", name), (b"type", kind)]
    if not parts:
        pairs.append((b"display_text", argument.get("display_text", argument["name"]).encode()))
    if "key_spec_index" in argument:
        pairs.append((b"key_spec_index", argument["key_spec_index"]))
    pairs += [(field.encode(), argument[field].encode()) for field in _ARGUMENT_TEXTS if field in argument]
    if "flags" in argument:
        pairs.append((b"flags", SetReply([Simple(flag.encode()) for flag in argument["flags"]])))
    if parts:
        pairs.append((b"arguments", [_argument(part) for part in parts]))
    return Map(pairs)


_ARGUMENT_TEXTS = ("token", "since", "deprecated_since")
