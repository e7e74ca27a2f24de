"""The Sentinel port: a Redis Sentinel and nothing else, with a login of its own (docs/adr/0115).

Invariants:
* every command of such a session comes here, and only those of `_SHARED` and `SENTINEL` go on to a handler;
* the login is `sentinel-user` and `sentinel-pass`. It makes the session no user of the database;
* without a password, no command changes anything.
"""

from hmac import compare_digest
from typing import Final

from makoredis.base.errors import ClientError, printable
from makoredis.commands.arguments import SYNTAX_ERROR, each_option, int64, wrong_arity
from makoredis.commands.table import TABLE
from makoredis.server.config.config import Config
from makoredis.server.lookup.routes import Route, Routes, unknown_command
from makoredis.server.notify.interests import CHANNEL, PATTERN
from makoredis.server.notify.sentinel_channels import SentinelChannels
from makoredis.server.sessions.session import Session
from makoredis.server.settings.admission import Admission
from makoredis.server.stats.counters import Stats
from makoredis.version import VERSION
from resp.replies import OK, Map, Reply, Simple

_SHARED: Final = frozenset(("QUIT", "CLIENT|ID", "CLIENT|GETNAME", "CLIENT|SETNAME", "CLIENT|SETINFO"))
"""The data ports' handlers answer these."""
_SUBSCRIBES: Final = {"SUBSCRIBE": CHANNEL, "PSUBSCRIBE": PATTERN}
_UNSUBSCRIBES: Final = {"UNSUBSCRIBE": CHANNEL, "PUNSUBSCRIBE": PATTERN}
_WHILE_SUBSCRIBED: Final = frozenset(("PING", "QUIT", *_SUBSCRIBES, *_UNSUBSCRIBES))
_COMMANDS: Final = _WHILE_SUBSCRIBED | {"AUTH", "HELLO", "INFO", "ROLE", "CLIENT", "SENTINEL"}


class SentinelPort:
    """Takes the commands of the sessions at `sentinel-port` and `sentinel-tls-port`."""

    def __init__(self, config: Config, stats: Stats, routes: Routes, admission: Admission) -> None:
        self._config = config
        self._stats = stats
        self._routes = routes
        self._admission = admission
        self.channels = SentinelChannels()
        self._logins: dict[int, tuple[bytes, bytes]] = {}
        """By session, the user and password that it has given. They count for as long as they are the right ones."""

    def take(self, session: Session, argv: list[bytes]) -> Route | None:
        """Answers or refuses a command, or returns the route whose handler may run it."""
        try:
            return self._take(session, argv[0].decode("latin-1").upper(), argv)
        except ClientError as error:
            session.answer(self._stats.error_reply(error))
            return None

    def forget(self, session: Session) -> None:
        self._logins.pop(session.id, None)
        self.channels.forget(session)

    def _take(self, session: Session, name: str, argv: list[bytes]) -> Route | None:
        if name not in _COMMANDS:
            raise ClientError(unknown_command(argv))
        if not TABLE[name].accepts(len(argv)):
            raise wrong_arity(name)
        if name not in ("AUTH", "HELLO", "QUIT"):
            self._need_login(session)
        if session.protocol == 2 and session.subscription_count() and name not in _WHILE_SUBSCRIBED:
            raise ClientError(
                f"ERR Can't execute '{name.lower()}': only (P|S)SUBSCRIBE / (P|S)UNSUBSCRIBE / PING / QUIT / "
                "RESET are allowed in this context"
            )
        if name in ("QUIT", "CLIENT", "SENTINEL"):
            return self._route(name, argv)
        if name in _SUBSCRIBES:
            self.channels.subscribe(session, _SUBSCRIBES[name], argv[1:])
        elif name in _UNSUBSCRIBES:
            self.channels.unsubscribe(session, _UNSUBSCRIBES[name], argv[1:])
        else:
            answers = {"AUTH": self._auth, "HELLO": self._hello, "INFO": self._info, "ROLE": self._role, "PING": _ping}
            session.answer(answers[name](session, argv[1:]))
        return None

    def _route(self, command: str, argv: list[bytes]) -> Route:
        name = command if command == "QUIT" else f"{command}|{argv[1].decode('latin-1').upper()}"
        route = self._routes.by_name.get(name)
        if route is None or not (command == "SENTINEL" or name in _SHARED):
            raise ClientError(f"ERR unknown subcommand '{printable(argv[1][:128])}'. Try {command} HELP.")
        if not route.accepts(len(argv)):
            raise wrong_arity(name)
        if "admin" in route.row.flags:
            if not self._login()[1]:
                raise ClientError("NOPERM this port changes nothing without a password; set sentinel-pass")
            if not self._admission.is_confirmed or self._admission.authority.is_behind():
                raise ClientError("TRYAGAIN this node may not know the present sentinel-pass yet")
        return route

    # -- the login

    def _login(self) -> tuple[bytes, bytes]:
        user, password = self._config.table["sentinel-user"], self._config.table["sentinel-pass"]
        return user.encode("utf-8", "surrogateescape"), password.encode("utf-8", "surrogateescape")

    def _need_login(self, session: Session) -> None:
        if self._login()[1] and self._logins.get(session.id) != self._login():
            raise ClientError("NOAUTH Authentication required.")

    def _log_in(self, session: Session, user: bytes, password: bytes) -> None:
        right_user, right_password = self._login()
        if right_password and not (compare_digest(password, right_password) and user == right_user):
            raise ClientError("WRONGPASS invalid username-password pair or user is disabled.")
        self._logins[session.id] = right_user, right_password

    def _auth(self, session: Session, words: list[bytes]) -> Reply:
        if len(words) > 2:
            raise SYNTAX_ERROR
        if len(words) == 1 and not self._login()[1]:
            raise ClientError(
                "ERR AUTH <password> called without any password configured for the default user. Are you sure your "
                "configuration is correct?"
            )
        self._log_in(session, words[0] if len(words) == 2 else b"default", words[-1])
        return OK

    def _hello(self, session: Session, words: list[bytes]) -> Reply:
        not_a_number = ClientError("ERR Protocol version is not an integer or out of range")
        protocol = int64(words[0], not_a_number) if words else session.protocol
        if protocol not in (2, 3):
            raise ClientError("NOPROTO unsupported protocol version")
        options = dict(each_option(tuple(words[1:]), {b"AUTH": 2, b"SETNAME": 1}))
        if b"AUTH" in options:
            self._log_in(session, *options[b"AUTH"])
        self._need_login(session)
        if b"SETNAME" in options:
            self._routes.by_name["CLIENT|SETNAME"].run(session, [b"CLIENT", b"SETNAME", *options[b"SETNAME"]])
        session.set_protocol(protocol)
        server: list[tuple[Reply, Reply]] = [(b"server", b"redis"), (b"version", self._config.redis_version.encode())]
        return Map([*server, (b"proto", protocol), (b"id", session.id), (b"mode", b"sentinel"), (b"modules", [])])

    # -- what a Sentinel says of itself

    def _ask(self, session: Session, subcommand: str) -> Reply:
        reply: Reply = self._routes.by_name[f"SENTINEL|{subcommand}"].run(session, [b"SENTINEL", subcommand.encode()])
        return reply

    def _master(self, session: Session) -> dict[str, str]:
        masters = self._ask(session, "MASTERS")
        assert isinstance(masters, list) and isinstance(masters[0], Map)
        return {_text(name): _text(value) for name, value in masters[0].pairs}

    def _role(self, session: Session, words: list[bytes]) -> Reply:
        return [b"sentinel", [self._master(session)["name"].encode()]]

    def _info(self, session: Session, words: list[bytes]) -> Reply:
        master = self._master(session)
        status = "odown" if "o_down" in master["flags"] else "ok"
        counts = f"slaves={master['num-slaves']},sentinels={int(master['num-other-sentinels']) + 1}"
        sections = {
            "Server": [
                f"redis_version:{self._config.redis_version}",
                f"makoredis_version:{VERSION}",
                "redis_mode:sentinel",
                f"run_id:{_text(self._ask(session, 'MYID'))}",
                f"tcp_port:{session.laddress.rpartition(':')[2]}",
            ],
            "Sentinel": [
                *("sentinel_masters:1", "sentinel_tilt:0", "sentinel_tilt_since_seconds:-1", "sentinel_total_tilt:0"),
                *("sentinel_running_scripts:0", "sentinel_scripts_queue_length:0", "sentinel_simulate_failure_flags:0"),
                f"master0:name={master['name']},status={status},address={master['ip']}:{master['port']},{counts}",
            ],
        }
        asked = {word.lower() for word in words} or {b"all"}
        if asked.isdisjoint((b"all", b"default", b"everything")):
            sections = {name: lines for name, lines in sections.items() if name.lower().encode() in asked}
        return "\r\n".join("\r\n".join((f"# {name}", *lines, "")) for name, lines in sections.items()).encode()


def _ping(session: Session, words: list[bytes]) -> Reply:
    if len(words) > 1:
        raise wrong_arity("PING")
    if session.protocol == 2 and session.subscription_count():
        return [b"pong", b"".join(words)]
    return words[0] if words else Simple(b"PONG")


def _text(reply: Reply) -> str:
    assert isinstance(reply, bytes)
    return reply.decode()
