"""Looks for missing members at client ports, because two cases cannot be settled at the peer port (docs/adr/0110).

* All peer addresses have changed, and no file has the new ones: an address of `--join` leads to one member.
* The node that the cluster has grown from has lost its disk. It is standalone again, so it has no peer port, and must
  be told that its address is a member's.

Each round runs in a thread, which shares nothing with the node but the queue of results.
"""

import os
from collections import deque
from collections.abc import Sequence
from contextlib import closing, suppress
from dataclasses import replace
from pathlib import Path
from threading import Thread

import msgspec

from makoredis.base.addresses import Address
from makoredis.base.config import PEER_PORT_OFFSET
from makoredis.base.ids import NodeId
from makoredis.base.scalars import secret_variable
from makoredis.boot.setup.member import read_member
from makoredis.client.wire import Address as Login
from makoredis.client.wire import Refused, Wire
from makoredis.cluster.node import Node
from makoredis.cluster.topology.joining import Found, Search
from makoredis.cluster.topology.members import Notes, notes_of
from makoredis.server.config.config import Config
from makoredis.server.users.node_login import NODE_USER, finder_password, node_password

ROUND_SECONDS = 0.5
ASK_SECONDS = 2.0


def login_at(config: Config, address: Address) -> Login:
    """How this node reaches another one's client port."""
    table = config.table
    has_tls = table["tls-replication"] == "yes" or not table.integer("port")
    password = secret_variable("MAKOREDIS_PASSWORD") or table["requirepass"]
    tls = config.tls.of_tools() if has_tls else None
    return Login(*address, os.environ.get("MAKOREDIS_USER", "default"), password, tls)


def connect_as_node(login: Login, secret: str, seconds: float) -> Wire:
    """Logs in by the secret, because the password in this node's files may be outdated. Raises: Refused.

    Without a secret, at a standalone node and at a node of 0.10.0, it uses the login's password.
    """
    try:
        return Wire(_as_node(login, node_password(secret)) if secret else login, seconds)
    except Refused as error:
        if not secret or error.code != "WRONGPASS":
            raise
        return Wire(login, seconds)


def _as_node(login: Login, password: str) -> Login:
    return replace(login, user=NODE_USER.decode(), password=password)


class Lookout:
    """Of one node."""

    def __init__(self, node: Node, config: Config, seeds: Sequence[Address]) -> None:
        self._node = node
        self._config = config
        self._seeds = seeds
        self._thread: Thread | None = None
        self._found: deque[Found] = deque()
        self._due = 0.0
        member = read_member(Path(config.directory))
        self._at_join = "" if member is None else member.finder_password

    def poll(self) -> bool:
        """To be called at each tick. It is never finished."""
        node = self._node
        if node.transport is not None and (self._found or node.now() >= self._due):
            if missing := node.identity.missing():
                self._look_for(missing, notes_of(node.metadata.core.state.configuration))
            else:
                self._found.clear()
                self._due = node.now() + ROUND_SECONDS
        return False

    def _look_for(self, missing: Sequence[NodeId], notes: Notes) -> None:
        node, identity = self._node, self._node.identity
        while self._found:
            found = self._found.popleft()
            if found.cluster_id == identity.cluster_id and found.node in missing and found.address is not None:
                identity.book.find(NodeId(found.node), found.address)
        if node.now() < self._due or (self._thread is not None and self._thread.is_alive()):
            return
        self._due = node.now() + ROUND_SECONDS
        anyone = Search(node.settings.cluster, identity.cluster_id, node.settings.id)
        searches = {login_at(self._config, seed).place: (login_at(self._config, seed), anyone) for seed in self._seeds}
        for member in missing:
            if (login := self._login_of(member, notes)) is not None:
                known = notes.directories.get(member)
                search = msgspec.structs.replace(anyone, node=member, directory="" if known is None else known.id)
                searches[login.place] = (login, search)
        if searches:
            self._thread = Thread(target=self._ask_all, args=(list(searches.values()),), name="lookout", daemon=True)
            self._thread.start()

    def _login_of(self, member: NodeId, notes: Notes) -> Login | None:
        """The recorded client address; for a member that is down since the upgrade, a seed beside its peer port."""
        known = notes.directories.get(member)
        host, port, tls_port = ("", 0, 0) if known is None else known.client
        login = login_at(self._config, (host, port))
        if tls_port and (login.tls is not None or not port):
            return replace(login, port=tls_port, tls=self._config.tls.of_tools())
        if port:
            return replace(login, tls=None)
        seeds = [seed for seed in self._seeds if (seed[0], seed[1] + PEER_PORT_OFFSET) == notes.addresses.get(member)]
        return login_at(self._config, seeds[0]) if seeds else None

    def _ask_all(self, searches: list[tuple[Login, Search]]) -> None:
        secret = self._config.table["masterauth"] or self._config.at_start["requirepass"]
        passwords = [*filter(None, dict.fromkeys((secret and finder_password(secret), self._at_join)))]
        for login, search in searches:
            logins = [login] * login.logs_in + [_as_node(login, password) for password in passwords]
            with suppress(Refused, ValueError, TypeError):
                reply = _ask(replace(login, user="default", password=""), logins, search)
                self._found.append(msgspec.json.decode(reply, type=Found))


def _ask(anonymous: Login, logins: list[Login], search: Search) -> bytes:
    """A node that has lost its disk may have lost its password too, so it is asked without one first.

    Each login has its own connection, because a restarted node does not answer a wrong one while it has no leader.
    """
    for login in (anonymous, *logins):
        try:
            with closing(Wire(login, ASK_SECONDS)) as wire:
                reply = wire.ask(b"MAKO", b"JOIN", b"FIND", msgspec.json.encode(search))
            return reply if isinstance(reply, bytes) else b""
        except Refused as error:
            if login is anonymous and error.code not in ("NOAUTH", "NOPERM"):
                raise
    return b""
