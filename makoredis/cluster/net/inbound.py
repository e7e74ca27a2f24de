"""What other nodes say to this one: the connections that they have dialled. Those that it dials: `transport`.

A caller says first who it is (`Hello`); until then it has no more memory than that takes. When a peer calls again, what
is left unread of its older connection is dropped.
"""

import errno
import socket
from collections.abc import Callable, Sequence
from contextlib import suppress
from functools import partial
from hmac import compare_digest
from typing import TYPE_CHECKING, Final, Protocol

import msgspec

from makoredis.base.addresses import family_of, locate
from makoredis.base.ids import NodeId
from makoredis.base.record import changed, wire_encode
from makoredis.base.tls import READABLE, RECORD_BYTES_MAX, Greetings, Tls, begins_tls
from makoredis.cluster.net.chunked_stream import PIECE, Assembly
from makoredis.cluster.net.messages import (
    PROTOCOL_VERSION,
    Challenge,
    Clock,
    Credentials,
    Hello,
    PeerMessage,
    QuiescedGroup,
    Refusal,
    Standing,
    decode_peer_message,
)
from makoredis.cluster.net.proof import CALLED, CALLER, NO_PROOF, NONCE_BYTES, PROOF_REQUIRED, new_nonce, proof
from resp.parser import RequestLimits, RequestParser

if TYPE_CHECKING:
    from makoredis.cluster.net.transport import Transport

READ_BYTES: Final = 256 * 1024
LIMITS = RequestLimits(bulk_bytes_max=4 << 30, query_buffer_bytes_max=8 << 30)
"""Of what peers say. They have limits of their own (`consensus.core.Limits`): if the largest entry were refused here,
it would be sent again and again, and nothing behind it."""
STRANGERS_MAX = 64
"""Callers that have not said yet who they are; above it the first of them is hung up on. A member says it at once."""
REFUSALS_MAX = 256
"""So many refusals are remembered, so that each is logged once."""

CLOSED = "closed by the peer"
_NOTHING = Assembly(lambda number: None)


class Receiver(Protocol):
    """Who gets what peers say."""

    def peer_message(self, sender: NodeId, message: PeerMessage, borrowed: Sequence[int] = ()) -> None:
        """
        Args:
            borrowed: numbers of long values in it that the sender has lent (`Assembly.borrowed`).
        """
        ...

    def peer_connected(self, peer: NodeId) -> None:
        """A new connection to this node is up: what was sent before may be lost."""
        ...

    def peer_called(self, peer: NodeId) -> None:
        """A node has connected: what it sent before may be lost."""
        ...

    def peer_gone(self, peer: NodeId) -> None:
        """A node's connection to this one ended."""
        ...

    def peer_lost(self, peer: NodeId) -> None:
        """This node's connection to that one ended."""
        ...

    def peer_stated(self, peer: NodeId, quiesced: list[QuiescedGroup]) -> None:
        """A node has said which groups are quiesced there."""
        ...

    def peer_working(self, peer: NodeId, keepalives: bytes) -> None:
        """Keepalives have come from a node whose loop is working on something long."""
        ...

    def log(self, level: str, text: str) -> None: ...


class Identity(Protocol):
    """Shows who this node is, and judges who the others are (`makoredis.cluster.identity.driver`)."""

    def credentials_for(self, node: NodeId) -> Credentials: ...

    def screen(self, hello: Hello) -> Refusal | None:
        """Why a caller is refused, if it is."""
        ...

    def refused(self, node: NodeId, refusal: Refusal) -> None:
        """A peer has refused this node."""
        ...

    def passes(self, message: PeerMessage) -> bool:
        """Whether a node that is not admitted handles a message."""
        ...


class _Caller:
    """A connection that a peer dialled."""

    def __init__(self, sock: socket.socket) -> None:
        self.sock = sock
        self.receive_into = sock.recv_into
        self.emptied_at = 0.0
        """When everything that had come was read last."""
        self.parser = RequestParser(LIMITS, authenticated=False)
        self.node: NodeId | None = None
        """None until it has said hello, which is all that it has memory for."""
        self.assembly = _NOTHING
        self.nonces = b""
        """The caller's and this node's, if it has sent a challenge."""


class Callers:
    """All nodes that have called, and strangers."""

    def __init__(self, transport: "Transport", receiver: Receiver, admits: Callable[[socket.socket], bool]) -> None:
        self._admits = admits
        self.transport = transport
        self.receiver = receiver
        self.poller = transport.poller
        self.now = transport.now
        self.clocks = transport.clocks
        self.tls = transport.tls
        self.is_tls_optional = transport.is_tls_optional
        self.greetings = Greetings(self.poller, self.now)
        self.by_fd: dict[int, _Caller] = {}
        self._by_node: dict[NodeId, _Caller] = {}
        """Those that have said hello."""
        self.hellos: dict[NodeId, Hello] = {}
        """The last one of each node, also of those that have hung up."""
        self.identity = transport.identity
        self.is_admitted = True
        """Whether this node is, so that it handles all messages."""
        self._refusals: dict[tuple[int, str], None] = {}
        """Those that were logged, by incarnation and reason."""
        self.came_since = 0.0
        """The message under way came after this, monotonic seconds: this node may have been stopped meanwhile."""
        self._started_at = self.now()
        self._heard_at: dict[NodeId, float] = {}
        self._buffer = memoryview(bytearray(READ_BYTES))
        self._listener: socket.socket | None = None
        self._has_files = True
        """Whether the process could open one for the last caller; if not, callers wait for the next tick."""

    def listen(self, host: str, port: int) -> None:
        """Raises: OSError when the address is taken."""
        address = locate(host)
        listener = socket.socket(family_of(address), socket.SOCK_STREAM)
        listener.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        try:
            if address == "::":  # whatever net.ipv6.bindv6only says: a name may have addresses of either family
                listener.setsockopt(socket.IPPROTO_IPV6, socket.IPV6_V6ONLY, 0)
            listener.bind((address, port))
            listener.listen()
        except OSError:
            listener.close()
            raise
        listener.setblocking(False)
        self._listener = listener
        self._watch_for_callers()

    def _watch_for_callers(self) -> None:
        if self._listener is not None:
            self.poller.watch(self._listener.fileno(), READABLE, self._accept)

    def tick(self) -> None:
        """Time has passed: ends handshakes that take too long, and takes callers again."""
        self.greetings.give_up()
        if not self._has_files:
            self._has_files = True
            self._watch_for_callers()

    def close(self) -> None:
        """Hangs up on everybody."""
        if self._listener is not None:
            self.poller.unwatch(self._listener.fileno())
            self._listener.close()
        for caller in list(self.by_fd.values()):
            self._hang_up(caller)
        self.greetings.close()

    def has(self, node: NodeId) -> bool:
        """Whether a node has called and not hung up."""
        return node in self._by_node

    def silent_seconds(self, node: NodeId) -> float:
        """Since anything came from a node, or since the start if nothing has."""
        return self.now() - self._heard_at.get(node, self._started_at)

    def hang_up(self, node: NodeId) -> None:
        """Ends a node's call, if there is one."""
        if node in self._by_node:
            self._hang_up(self._by_node[node])

    def socket_of(self, node: NodeId) -> socket.socket:
        """Returns the connection of a node that has called."""
        return self._by_node[node].sock

    def assembly(self, node: NodeId) -> Assembly:
        """What has come from a node in pieces, and is kept."""
        return self._by_node[node].assembly if node in self._by_node else _NOTHING

    def _accept(self, event: int) -> None:
        assert self._listener is not None
        while True:
            try:
                sock, _ = self._listener.accept()
            except OSError as error:  # most often nobody is left
                if error.errno in (errno.EMFILE, errno.ENFILE):
                    self._has_files = False
                    self.poller.unwatch(self._listener.fileno())  # it stays readable
                return
            sock.setblocking(False)
            if self.tls is None or self.is_tls_optional:
                self._take(sock)
            else:
                self._take_greeted(sock, self.tls)

    def _take_greeted(self, sock: socket.socket, tls: Tls) -> None:
        """Takes a connection once the caller has shown who it is."""
        self.greetings.make_room(STRANGERS_MAX)
        try:
            host, wrapped = sock.getpeername()[0], tls.of_caller(sock)
        except OSError:
            sock.close()  # it has gone, and dials again
            return

        def failed(why: str) -> None:
            wrapped.close()
            self.transport.note_call(0, host)
            self.transport.say(f"refused a peer: TLS handshake failed: {why or CLOSED}")

        self.greetings.begin(wrapped, lambda: self._take(wrapped), failed)

    def _take(self, sock: socket.socket) -> None:
        strangers = [caller for caller in self.by_fd.values() if caller.node is None]
        if len(strangers) >= STRANGERS_MAX:
            self._hang_up(strangers[0])
        caller = _Caller(sock)
        self.by_fd[sock.fileno()] = caller
        self.poller.watch(sock.fileno(), READABLE, lambda event: self._receive(caller))

    def _receive(self, caller: _Caller) -> None:
        if caller.node is None and not caller.emptied_at and begins_tls(caller.sock):
            self._greet_caller(caller)
            return
        # Into one buffer: `recv` would allocate, and give back, all of READ_BYTES for a message of a hundred bytes.
        now, self.came_since = self.now(), caller.emptied_at
        try:
            size = caller.receive_into(self._buffer)
        except BlockingIOError:
            return
        except OSError:
            size = 0
        if not size:
            self._hang_up(caller)
            return
        if size <= READ_BYTES - RECORD_BYTES_MAX:
            caller.emptied_at = now  # with more in the buffer, a record might be left for which there was no room
        data = self._buffer[:size].tobytes()
        if caller.node is not None:
            self._heard_at[caller.node] = now  # before its messages are handled, which may need its lease
        try:
            self._hear(caller, data)
        except _Refused:
            self._hang_up(caller)
            return
        except (msgspec.DecodeError, _BadPeer) as error:
            self.transport.say(f"refused a peer: {error}", error.subject if isinstance(error, _BadPeer) else "")
            self._hang_up(caller)
            return
        if caller.node is not None and caller.parser.held_bytes:
            self.transport.moving.add(caller.node)
        if caller.parser.broken:
            self.transport.say("refused a peer: it does not use the peer protocol; clients must use the client port")
            self._hang_up(caller)

    def _greet_caller(self, caller: _Caller) -> None:
        """A connection that was taken without TLS begins with it."""
        if self.tls is None:
            with suppress(OSError):
                self.transport.note_call(0, caller.sock.getpeername()[0])
            self.transport.say("refused a peer: it uses TLS and this node does not; check tls-cluster")
            self._hang_up(caller)
            return
        del self.by_fd[caller.sock.fileno()]
        self.poller.unwatch(caller.sock.fileno())
        self._take_greeted(caller.sock, self.tls)

    def _hear(self, caller: _Caller, data: bytes) -> None:
        was_stranger = caller.node is None
        for frame in caller.parser.parse(data):
            if len(frame) == 3 and frame[0] == PIECE and caller.node is not None:
                self.transport.moving.add(caller.node)
                whole = caller.assembly.take(frame)
                if whole is not None:
                    self._handle(caller, decode_peer_message(whole), caller.assembly.lately_borrowed)
                continue
            for encoded in frame:
                try:
                    message = decode_peer_message(encoded)
                except RecursionError:
                    raise _BadPeer("its message is nested too deeply") from None
                self._handle(caller, message)
        if was_stranger and caller.node is not None:
            self._heard_at[caller.node] = self.now()
            caller.parser.authenticated = True
            self._hear(caller, b"")  # what came behind the hello

    def _handle(self, caller: _Caller, message: PeerMessage, borrowed: Sequence[int] = ()) -> None:
        if type(message) is Hello:
            self._welcome(caller, message)
        elif type(message) is Challenge:
            self._answer_challenge(caller, message)
        elif caller.node is None:
            raise _BadPeer("no hello")
        elif type(message) is Clock:
            self._check_clock(caller.node, message.clock_us)
            self.receiver.peer_stated(caller.node, message.quiesced)
        elif type(message) is Credentials:
            hello = changed(self.hellos[caller.node], credentials=message)
            self._screen(caller, hello)
            self.hellos[caller.node] = hello
        elif self.is_admitted or self.identity.passes(message):
            self.receiver.peer_message(caller.node, message, borrowed)

    def _answer_challenge(self, caller: _Caller, challenge: Challenge) -> None:
        if caller.node is not None or caller.nonces or len(challenge.nonce) != NONCE_BYTES:
            raise _BadPeer("its challenge is not valid")
        nonce = new_nonce()
        caller.nonces = challenge.nonce + nonce
        with suppress(OSError):
            caller.sock.send(nonce)

    def _exchange_proofs(self, caller: _Caller, hello: Hello) -> Hello:
        """Sends this node's proof if the caller's is right. Returns the hello, then with the secret in its place."""
        own = self.transport.hello
        expected = proof(own.secret, CALLER, caller.nonces, hello.node, hello.called)
        is_proven = compare_digest(hello.secret, expected)
        with suppress(OSError):
            caller.sock.send(proof(own.secret, CALLED, caller.nonces, hello.node, own.node) if is_proven else NO_PROOF)
        return changed(hello, secret=own.secret) if is_proven else hello

    def _welcome(self, caller: _Caller, hello: Hello) -> None:
        if caller.node is not None:
            raise _BadPeer(f"node {caller.node} says hello twice")
        node = NodeId(hello.node)
        self.transport.note_call(node)
        if caller.nonces:
            hello = self._exchange_proofs(caller, hello)
        if not self.transport.hello.secret and not self._admits(caller.sock):
            raise _BadPeer(
                f"clients need a password, and node {node} does not run as this node's system user; set the same "
                "masterauth on all nodes"
            )
        cluster_ids = (hello.credentials.cluster_id, self.identity.credentials_for(node).cluster_id)
        if all(cluster_ids) and cluster_ids[0] != cluster_ids[1] and hello.cluster == self.transport.hello.cluster:
            self._screen(caller, hello)  # whatever else differs follows from that
        self._check_hello(hello)
        if hello.called not in (0, self.transport.hello.node):
            reason = f"node {node} is calling node {hello.called}, which had this address before"
            self._refuse(caller, hello, Refusal(reason))
        self._screen(caller, hello)
        if hello.secret and not caller.nonces:
            self._refuse(caller, hello, Refusal(PROOF_REQUIRED))
        self._check_clock(node, hello.clock_us)
        has_predecessor = self.has(node) and self.hellos[node].incarnation != hello.incarnation
        if has_predecessor and hello.credentials.echo != self.transport.hello.incarnation:
            self.transport.redial(node)
        self.hang_up(node)
        caller.node, self._by_node[node], self.hellos[node] = node, caller, hello
        caller.assembly = Assembly(partial(self.transport.take_back, node))
        if hello.peer_port:
            self.transport.call_back(node, (hello.host, hello.peer_port))
        self.receiver.peer_called(node)

    def _screen(self, caller: _Caller, hello: Hello) -> None:
        """Raises: _Refused."""
        refusal = self.identity.screen(hello)
        if refusal is not None:
            self._refuse(caller, hello, refusal)

    def _refuse(self, caller: _Caller, hello: Hello, refusal: Refusal) -> None:
        """Raises: _Refused. The reason is logged once for each process, and sent to a caller that knows the secret."""
        if refusal.reason and (hello.incarnation, refusal.reason) not in self._refusals:
            if len(self._refusals) >= REFUSALS_MAX:
                del self._refusals[next(iter(self._refusals))]
            self._refusals[hello.incarnation, refusal.reason] = None
            self.receiver.log("warning", f"refused a peer: {refusal.reason}")
        is_trusted = compare_digest(hello.secret, self.transport.hello.secret)
        with suppress(OSError):
            caller.sock.send(wire_encode(refusal if is_trusted else Refusal("it belongs to another cluster")))
        raise _Refused

    def _is_first_start(self, hello: Hello) -> bool:
        """Whether both nodes may go by the first placement that their files gave them: neither has replaced a disk."""
        shown, own = hello.credentials, self.identity.credentials_for(NodeId(hello.node))
        for one, other in ((shown, own), (own, shown)):
            known = other.known
            if one.standing is Standing.REPLACING:
                return False
            if known is not None and known.id and not (known.is_first and known.id == one.directory):
                return False
        return True

    def _check_hello(self, hello: Hello) -> None:
        own = self.transport.hello
        if hello.version != PROTOCOL_VERSION:
            raise _BadPeer(
                f"node {hello.node} uses version {hello.version} of the peer protocol, this node "
                f"{PROTOCOL_VERSION}; run makoredis versions with the same protocol on all nodes"
            )
        if hello.format < own.format:
            raise _BadPeer(
                f"node {hello.node} reads data up to format {hello.format}, and this cluster writes format "
                f"{own.format}; run a later version of makoredis there"
            )
        if hello.cluster != own.cluster:
            raise _BadPeer(f"node {hello.node} belongs to cluster '{hello.cluster}', not '{own.cluster}'")
        if bool(hello.secret) != bool(own.secret):
            keeper, other = (hello.node, own.node) if hello.secret else (own.node, hello.node)
            raise _BadPeer(
                f"node {keeper} has a secret and node {other} has none; set the same masterauth on all nodes. A "
                "cluster that was started without a file, also by --alone, has generated its secret: remove a node "
                "that was added by a file, and start it on an empty directory with --join HOST:PORT instead"
            )
        if not compare_digest(hello.secret, own.secret):
            raise _BadPeer(f"node {hello.node} has a different masterauth; set the same secret on all nodes")
        if hello.founding and own.founding not in (0, hello.founding) and self._is_first_start(hello):
            raise _BadPeer(
                f"node {hello.node} was first started with other nodes, labels, shards or replication_factor; correct "
                "the file that differs, and start its node with --repair"
            )

    def _check_clock(self, node: NodeId, clock_us: int) -> None:
        self.clocks.sample(node, clock_us, self.came_since or self.now(), self.now())
        refusal = self.clocks.refusal(node, clock_us)
        if refusal is not None:
            raise _BadPeer(refusal, f"the clock of node {node}")

    def _hang_up(self, caller: _Caller) -> None:
        fd = caller.sock.fileno()
        if self.by_fd.pop(fd, None) is not None:
            self.poller.unwatch(fd)
            caller.sock.close()
            node = caller.node
            if node is not None:
                del self._by_node[node]
                self.receiver.peer_gone(node)
                self.transport.forget_guest(node)


class _Refused(Exception):
    """The caller has been told why its connection is not taken."""


class _BadPeer(Exception):
    """Why a connection is not taken."""

    def __init__(self, why: str, subject: str = "") -> None:
        super().__init__(why)
        self.subject = subject
