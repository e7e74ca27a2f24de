"""Access control: users, their passwords and what they may do.

Permissions are looked at before a request is queued or run, again for each queued command at EXEC, and for each command
of a script. A connection holds on to its `User`, which changes in place, so a change is in force at once; connections
whose user is gone, or that listen to channels which their user has lost, are closed. Who waits for keys that the user
has lost is refused.
"""

import socket
from collections.abc import Callable
from copy import deepcopy
from pathlib import Path

from makoredis.base.errors import ClientError, Fatal, printable
from makoredis.base.files import replace_file
from makoredis.base.own_user import is_own_user
from makoredis.base.yaml_text import as_utf8
from makoredis.cluster.node import Node
from makoredis.commands.table import CommandRow
from makoredis.server.acl import unnamed as acl_unnamed
from makoredis.server.acl.audit import Audit
from makoredis.server.acl.log import AclLog
from makoredis.server.config.config import Config
from makoredis.server.sessions.client import Client
from makoredis.server.sessions.clients import ClientTable
from makoredis.server.sessions.modes import Login
from makoredis.server.sessions.session import Session
from makoredis.server.stats.redaction import HIDDEN
from makoredis.server.users.node_login import NODE_USER, finder_user, node_user, shows_finder, shows_secret
from makoredis.server.users.selector import BadRule, has_spaces
from makoredis.server.users.user import DEFAULT, Denied, User, hash_of, join_selectors, password_rules, user_from

_CERTIFICATE = b"certificate"
"""This is `Client.credential` after a login by certificate."""
REFUSALS = {
    Denied.COMMAND: "User {user} has no permissions to run the '{command}' command",
    Denied.KEY: "No permissions to access a key",
    Denied.CHANNEL: "No permissions to access a channel",
}
EXEC_REASONS = {
    Denied.COMMAND: "no permission to execute the command or subcommand",
    Denied.KEY: "no permission to touch the specified keys",
    Denied.CHANNEL: "no permission to access one of the channels used as arguments",
}


class AccessControl:
    """All users of this node."""

    def __init__(
        self, node: Node, config: Config, clients: ClientTable, log: AclLog, on_change: Callable[[User], None]
    ) -> None:
        """
        Args:
            on_change: is called when a user's permissions have changed.
        """
        self.node = node
        self.config = config
        self.clients = clients
        self.log = log
        self.audit = Audit(node, config)
        self.is_audited = self.audit.is_on
        self.on_change = on_change
        self.default = default_user()
        self.users: dict[bytes, User] = {DEFAULT: self.default}
        self._node_user = node_user()
        self.finder = finder_user()
        self.early_logins: dict[int, bytes] | None = None
        """By session, the hash of its password, while the users here may be outdated after a start."""
        self._early_certificates: dict[int, bytes] = {}
        """The same for the name in its certificate."""

    def allows_all_channels(self) -> bool:
        """What users begin with."""
        return _allows_all_channels(self.config)

    def file(self) -> Path | None:
        """The file of users, relative to the configuration file. None without one."""
        return _file(self.config)

    def is_open(self) -> bool:
        """Whether a new connection needs no password."""
        return self.default.is_open()

    def start(self) -> list[bytes]:
        """Takes over what the configuration says of passwords and users. Returns the users that it names.

        Raises: Fatal.
        """
        named = _named_users(self.config)
        for user in _with_default(named, default_user(), self.config).values():
            self._install(user)
        return list(named)

    # -- changing users

    def set_user(self, name: bytes, rules: list[bytes]) -> None:
        """ACL SETUSER: all rules or none. Raises: ClientError."""
        self._install(_changed(self.users.get(name), name, rules, self.config))

    def put_user(self, name: bytes, rules: list[bytes] | None) -> None:
        """Replaces a user by the cluster's; None deletes it."""
        if rules is None:
            self.delete_user(None, name)
        elif name not in self.users or self.users[name].rules() != rules:
            self._install(user_from(name, rules))

    def _install(self, changed: User) -> None:
        user = self.users.setdefault(changed.name, changed)
        if user is not changed:
            self._close_listeners(user, changed)
            user.take_over(changed)
            self._refresh_sessions(user)

    def delete_user(self, session: Session | None, name: bytes) -> bool:
        """Closes the user's connections; the present one, `session`, after its reply."""
        user = self.users.pop(name, None)
        if user is None:
            return False
        self._close_connections(session, user)
        return True

    def _sessions_of(self, user: User) -> list[Session]:
        if user is not self.default and not user.was_used:
            return []
        return [session for session in self.clients.by_id.values() if session.user is user]

    def _refresh_sessions(self, user: User) -> None:
        sessions = self._sessions_of(user)
        otherwise = Login.TOLERATED if user is self.default and self.is_open() else Login.NONE
        for session in sessions:
            session.log_in(user, Login.DONE if session.login is Login.DONE else otherwise)
        if sessions:
            self.on_change(user)

    def _close_connections(self, present: Session | None, user: User) -> None:
        for session in self._sessions_of(user):
            # The others keep their user, for a request that is still on its way.
            session.log_in(self.default if session is present else user, Login.NONE)
            if session is present:
                self.clients.hang_up(session, "its user was deleted")
            else:
                self.clients.close(session, "its user was deleted")

    def _close_listeners(self, user: User, changed: User) -> None:
        """Closes connections that listen to what their user may not hear any more."""
        if any(selector.allows_all_channels for selector in changed.selectors):
            return
        for session in self._sessions_of(user):
            if not _may_listen(changed, session):
                self.clients.close(session, "its user lost access to a subscribed channel")

    # -- files

    def load(self, present: Session | None) -> None:
        """ACL LOAD: replaces all users by those of the file, or none. The default user stays unless the file has it.

        Raises: ClientError with all that is wrong.
        """
        users = _with_default(_read_users(self.config), deepcopy(self.default), self.config)
        self._install(users.pop(DEFAULT))
        old, self.users = self.users, {DEFAULT: self.default, **users}
        for user in old.values():
            if user is not self.default:
                self._close_connections(present, user)

    def save(self) -> None:
        """ACL SAVE. Raises: OSError."""
        path = self.file()
        assert path is not None
        replace_file(path, b"".join(line + b"\n" for line in self.lines()))

    def lines(self) -> list[bytes]:
        """All users, by name, as files have them: `user NAME RULE …`."""
        return [user.describe() for _, user in sorted(self.users.items())]

    # -- refusing

    def refusal(self, session: Client, row: CommandRow, argv: list[bytes]) -> ClientError | None:
        """Why a client may not run this request; it is noted in the log."""
        if not session.is_restricted():
            return None
        denied = self.check(session, row, argv, "toplevel" if session.multi is None else "multi")
        if denied is not None:
            return ClientError("NOPERM " + self.text_of(session.user, row, denied))
        return self.unnamed_refusal(session, row, argv) if session.multi is None else None

    def queued_refusal(self, session: Client, row: CommandRow, argv: list[bytes]) -> ClientError | None:
        """The same at EXEC for a queued command: permissions may have changed since."""
        if not session.is_restricted():
            return None
        denied = self.check(session, row, argv, "multi")
        if denied is None:
            return self.unnamed_refusal(session, row, argv, "multi")
        return ClientError(
            "NOPERM ACLs rules changed between the moment the transaction was accumulated and the EXEC call. This "
            f"command is no longer allowed for the following reason: {EXEC_REASONS[denied]}"
        )

    def permits(self, user: User, row: CommandRow, argv: list[bytes]) -> bool:
        """Whether a user may run this request; nothing is noted."""
        catalog = self.node.definitions().catalog
        return user.check(row, argv) is None and acl_unnamed.refusal(user, row, argv, catalog) is None

    def unnamed_refusal(
        self, session: Client, row: CommandRow, argv: list[bytes], context: str = "toplevel"
    ) -> ClientError | None:
        """Why a client may not run a request that names no forbidden key. It is looked at when the command runs."""
        refusal = acl_unnamed.refusal(session.user, row, argv, self.node.definitions().catalog)
        if refusal is not None:
            self.audit.denied(session, row, "key", context)
        return refusal

    def text_of(self, user: User, row: CommandRow, denied: Denied) -> str:
        """What a client is told of why it may not."""
        return REFUSALS[denied].format(user=printable(user.name), command=row.name.lower())

    def check(self, session: Client, row: CommandRow, argv: list[bytes], context: str) -> Denied | None:
        """The same as a reason. `context`: toplevel, multi or lua."""
        user = session.user
        found = user.check(row, argv)
        if found is None:
            return None
        self.note_denial(session, user, row, argv, found, context)
        return found[0]

    def note_denial(
        self, session: Client, user: User, row: CommandRow, argv: list[bytes], found: tuple[Denied, int], context: str
    ) -> None:
        """Writes what `User.check` has found to the ACL log and the audit log."""
        reason, at = found
        shown = row.name.lower().encode() if reason is Denied.COMMAND else argv[at]
        self.log.add(session, reason.name.lower(), context, shown, user.name)
        self.audit.denied(session, row, reason.name.lower(), context)

    def user_of(self, name: bytes, password: bytes) -> User | None:
        """Returns the user that accepts a login, if any."""
        user = self.users.get(name)
        if name == NODE_USER and (user is None or hash_of(password) not in user.passwords):
            secret = self.config.table["masterauth"]
            # On a standalone node, the secret opens no peer port. It may be a former password from a redis.conf.
            if self.node.is_replicated and shows_secret(password, secret):
                return self._node_user
            own = self.config.table["requirepass"] if self.default.accepts(self.config.requirepass) else ""
            if shows_finder(password, (secret, own)):
                return self.finder
        return user if user is not None and user.accepts(password) else None

    def _is_owner(self, session: Client) -> bool:
        """Returns whether a client runs as this node's system user, which stands in for a missing `masterauth`."""
        if self.config.table["masterauth"] or not isinstance(session, Session) or session.is_internal:
            return False
        sock = session.connection.sock
        return sock.family != socket.AF_UNIX and is_own_user(sock)

    def is_stranger(self, session: Client) -> bool:
        """Returns whether a session is admitted only because this node, restarted or behind, knows of no password."""
        if session.user is self._node_user:
            return False
        if self.early_logins is None:
            lacks_password = self.node.shards.authority.is_behind() and session.user.needs_no_password
        else:
            lacks_password = not self.has_early_password(session)
        return lacks_password and not self._is_owner(session)

    def log_in(self, session: Client, name: bytes, password: bytes) -> None:
        """Makes a session that user's. Raises: ClientError WRONGPASS, which is noted in the log."""
        user = self.user_of(name, password)
        if user is None:
            if isinstance(session, Session):  # else it is foreseen, not tried
                context = "toplevel" if session.multi is None else "multi"
                word = session.last_command[0] if session.last_command else b"AUTH"
                self.log.add(session, "auth", context, word, name)
                if self.is_audited:
                    shown = name if name in self.users else HIDDEN  # an unknown name may be a password
                    self.audit.login(session, shown, "AUTH", has_succeeded=False)
            raise ClientError("WRONGPASS invalid username-password pair or user is disabled.")
        if self.early_logins is not None:
            self.early_logins[session.id] = hash_of(password)
            self._early_certificates.pop(session.id, None)
        self._become(session, user, "AUTH", hash_of(password))

    def log_in_by_certificate(self, session: Session, name: bytes | None) -> None:
        """With `tls-auth-clients-user CN`, makes a new session the user that its verified certificate names.

        A session stays the default user's if there is no such user, or it is disabled. No user's name has a NUL byte.
        """
        if name is None or self.config.table["tls-auth-clients-user"] != "CN":
            return
        if self.early_logins is not None:
            self._early_certificates[session.id] = name
        user = self.users.get(name)
        if user is not None and user.is_enabled:
            self._become(session, user, "certificate", _CERTIFICATE)
        else:
            self.log.add(session, "tls-cert", "toplevel", b"", name)
            self.audit.login(session, name, "certificate", has_succeeded=False)

    def _become(self, session: Client, user: User, command: str, credential: bytes) -> None:
        session.log_in(user, Login.DONE)
        session.note_credential(credential, self.node.shards.wall_us)
        if self.is_audited and isinstance(session, Session):
            self.audit.login(session, user.name, command, has_succeeded=True)

    def log_out(self, session: Session) -> None:
        """Back to the state of a new connection."""
        if self.early_logins:
            self.early_logins.pop(session.id, None)
        if self._early_certificates:
            self._early_certificates.pop(session.id, None)
        session.log_in(self.default, Login.DONE if self.is_open() else Login.NONE)
        session.note_credential(b"", self.node.shards.wall_us)

    def check_late_logins(self, name: bytes, changed_us: int) -> None:
        """Closes the connections that have logged in as a user after a change that no longer admits them.

        This node has admitted them because it learned of the change late. Earlier connections stay, as in Redis.
        """
        user = self.users.get(name)
        if user is None or user.is_open() or self.early_logins is not None:
            return
        for session in self._sessions_of(user):
            is_valid = user.is_enabled and (session.credential == _CERTIFICATE or session.credential in user.passwords)
            is_late = session.login is Login.DONE and session.logged_in_us > changed_us and not session.is_internal
            if is_late and not is_valid:
                session.log_in(user, Login.NONE)
                self.clients.close(session, "it has logged in with outdated credentials")

    def check_early_logins(self) -> None:
        """The users are current now. Logs out the sessions that only outdated ones have admitted."""
        for session in self.clients.by_id.values():
            named = self.users.get(self._early_certificates.get(session.id, b"\0"))
            if named is not None and named.is_enabled:
                if named is not session.user or not session.authenticated:
                    self._become(session, named, "certificate", _CERTIFICATE)
            elif not (session.user.is_open() or session.user is self._node_user or self.has_early_password(session)):
                self.log_out(session)
        self.early_logins = None
        self._early_certificates.clear()

    def has_early_password(self, session: Client) -> bool:
        """Whether a session has logged in, before the users were current, with credentials that are valid here now."""
        user = session.user
        if not user.is_enabled:
            return False
        is_named = self._early_certificates.get(session.id) == user.name
        return is_named or (self.early_logins or {}).get(session.id) in user.passwords

    def has_passwords(self) -> bool:
        """Whether the default user needs one."""
        return not self.default.needs_no_password


def check_users(config: Config) -> dict[bytes, User]:
    """Returns the configured users, as a start reads them. Raises: Fatal."""
    return _with_default(_named_users(config), default_user(), config)


def _named_users(config: Config) -> dict[bytes, User]:
    """Returns the users of `aclfile` and of the `user` directives. Each begins without rights. Raises: Fatal."""
    try:
        users = {} if _file(config) is None else _read_users(config)
        for name, *rules in config.users:
            users[name] = _changed(users.get(name), name, rules, config)
    except ClientError as error:
        raise Fatal(error.text.removeprefix("ERR ")) from None
    return users


def _with_default(named: dict[bytes, User], otherwise: User, config: Config) -> dict[bytes, User]:
    """Adds the default user if it is missing. It gets `requirepass` if it would need no password."""
    default = named.get(DEFAULT, otherwise)
    if default.needs_no_password:
        default = _changed(default, DEFAULT, password_rules(config.requirepass), config)
    return named | {DEFAULT: default}


def _allows_all_channels(config: Config) -> bool:
    return config.table["acl-pubsub-default"] == "allchannels"


def _file(config: Config) -> Path | None:
    name = config.table["aclfile"]
    return Path(config.file or "").parent / name if name else None


def _changed(user: User | None, name: bytes, rules: list[bytes], config: Config) -> User:
    """A copy of a user, or a new one, with these rules applied. Raises: ClientError."""
    if has_spaces(name):
        raise ClientError("ERR Usernames can't contain spaces or null characters")
    changed = User(name, allows_all_channels=_allows_all_channels(config)) if user is None else deepcopy(user)
    try:
        words = join_selectors(rules)
    except BadRule as error:
        raise ClientError(f"ERR {error}") from None
    for word in words:
        try:
            changed.apply(word, allows_all_channels=_allows_all_channels(config))
        except BadRule as error:
            shown = printable(word)
            raise ClientError(f"ERR Error in ACL SETUSER modifier '{shown}': {error}") from None
    return changed


def _read_users(config: Config) -> dict[bytes, User]:
    """Those of `aclfile`. Raises: ClientError with all that is wrong."""
    path = _file(config)
    assert path is not None
    name = config.table["aclfile"]
    try:
        text = as_utf8(path.read_bytes())
    except OSError as error:
        raise ClientError(f"ERR Error loading ACLs, opening file '{name}': {error.strerror}") from None
    users, errors = _parse(text, name, config)
    if errors:
        raise ClientError(
            f"ERR {''.join(errors)}WARNING: ACL errors detected, no change to the previously active ACL rules was "
            "performed"
        )
    return users


def _parse(text: bytes, name: str, config: Config) -> tuple[dict[bytes, User], list[str]]:
    users: dict[bytes, User] = {}
    errors: list[str] = []
    for number, line in enumerate(text.split(b"\n"), 1):
        words = line.strip(b" \t\r\n").split(b" ")
        if words == [b""]:
            continue
        if words[0] != b"user" or len(words) < 2:
            errors.append(f"{name}:{number} should start with user keyword followed by the username. ")
            continue
        shown = printable(words[1])
        if has_spaces(words[1]):
            errors.append(f"'{name}:{number}: username '{shown}' contains invalid characters. ")
        elif words[1] in users:
            errors.append(f"WARNING: Duplicate user '{shown}' found on line {number}. ")
        else:
            users[words[1]] = user = User(words[1], allows_all_channels=_allows_all_channels(config))
            errors += _apply_line(user, words[2:], f"{name}:{number}", config)
    return users, errors


def _apply_line(user: User, rules: list[bytes], place: str, config: Config) -> list[str]:
    try:
        words = join_selectors(rules)
    except BadRule:
        return [f"{place}: Unmatched parenthesis in selector definition."]
    errors: list[str] = []
    has_syntax_error = False
    for word in words:
        try:
            user.apply(word.strip(b"\t\r\n"), allows_all_channels=_allows_all_channels(config))
        except BadRule as error:
            if str(error).startswith("Unknown command"):
                errors.append(f"{place}: Error in applying operation '{printable(word)}': {error}. ")
            elif not has_syntax_error:
                has_syntax_error = True
                errors.append(f"{place}: {error}. ")
    return errors


def user_name(session: Client) -> bytes:
    """The user that a session is logged in as."""
    return session.user.name


def default_user() -> User:
    """Returns the default user of a server without any configuration."""
    return user_from(DEFAULT, [b"+@all", b"~*", b"&*", b"on", b"nopass"])


def _may_listen(user: User, session: Session) -> bool:
    own = session.subscriptions
    wanted = [(name, False) for name in (*own.channels, *own.shard_channels)]
    wanted += [(name, True) for name in own.patterns]
    return all(any(each.allows_channel(name, is_pattern=kind) for each in user.selectors) for name, kind in wanted)
