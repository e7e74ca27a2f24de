"""Connections between nodes: every node dials every other, and sends on the connection that it dialled. What comes on
those that others have dialled: `callers`.

All messages of a turn for a peer leave as one frame; long ones leave in pieces, and others pass them
(`chunked_stream`). Apart from that a connection delivers in order and without gaps, or it ends: queues are bounded, and
a peer whose queue overflows is hung up on. Consensus repeats what matters, and forwarded requests are sent again when a
connection is new. A peer that does not answer is dialled again after a pause that doubles up to `BACKOFF_SECONDS_MAX`.

While nodes go over to TLS one by one it is optional: callers are taken with it and without, and a peer is called with
it first, and without if that fails.
"""

import errno
import socket
from collections import deque
from collections.abc import Callable, Hashable, Iterator
from contextlib import suppress
from itertools import count
from math import inf
from typing import Final

from makoredis.base.addresses import address_text, family_of
from makoredis.base.ids import NodeId
from makoredis.base.record import changed
from makoredis.base.sockets import TCP_NOTSENT_LOWAT, bare_fd, send
from makoredis.base.tls import READABLE, RECORD_BYTES_MAX, WRITABLE, Greetings, Poller, Tls
from makoredis.cluster.net.batch_messages import Submit
from makoredis.cluster.net.chunked_stream import AHEAD_BYTES, PIECE_BYTES, Bytes, Lanes
from makoredis.cluster.net.clocks import PeerClocks
from makoredis.cluster.net.inbound import CLOSED, Callers, Identity, Receiver
from makoredis.cluster.net.keepalives import take_keepalives
from makoredis.cluster.net.messages import (
    Challenge,
    Clock,
    Credentials,
    Hello,
    Listeners,
    PeerMessage,
    QuiescedGroup,
    Refusal,
    decode_refusal,
    encode_peer_message,
)
from makoredis.cluster.net.names import Lookup
from makoredis.cluster.net.proof import Call
from makoredis.cluster.net.watcher import ALL_BYTES
from resp.encode import encode_command

QUEUE_BYTES_MAX: Final = 64 * 1024 * 1024
"""Waiting for one peer beside the longest frame; above it the connection is given up."""
LANES_BYTES_MAX = 2 * 1024 * 1024 * 1024
"""The same for what leaves in pieces. Most of it are clients' requests and answers, which are in memory anyway."""
PIECES_PER_TURN: Final = 16
"""Then everybody else has a turn, however fast the connection is."""
BACKOFF_SECONDS_MIN = 0.05
BACKOFF_SECONDS_MAX = 1.0
REFUSAL_SECONDS = 10.0
"""Between two lines on a peer that is refused for the same reason, or refuses this node."""
DIAL_SECONDS = 2.0
"""A call that nobody has taken by then is begun anew: TCP asks ever more rarely, and would need a minute to notice that
a machine is back which was gone for as long."""
RETRANSMISSIONS_MAX = 5
"""What TCP has sent again so often, for some six seconds, does not arrive. It would try for a quarter of an hour."""
NOT_A_MEMBER = "it is not in this node's member list"
SHORT_SECONDS = 1.0
"""A connection that ends sooner was in vain: the next pause is longer."""
CLOCK_SECONDS = 5.0
"""Between two words on this node's clock to its peers."""
SILENT_SECONDS_MAX = 3 * CLOCK_SECONDS
"""Clients are told that a peer is down after this long without a word, as after Redis's `cluster-node-timeout`."""


class _Link:
    """The connection that this node dialled to one peer."""

    def __init__(self, node: NodeId, address: tuple[str, int], numbers: Iterator[int]) -> None:
        self.node = node
        self.address = address
        self.lookup: Lookup | None = None
        """Where that is, while it is asked for."""
        self.sock: socket.socket | None = None
        self.bare_fd = -1
        self.state = "down"
        """down, dialling, greeting (the TLS handshake is under way), proving, on trial (`_up`) or up."""
        self.call: Call | None = None
        """The exchange of proofs, while it is under way."""
        self.out: list[bytes] = []
        self.queue: deque[tuple[float, bytes | memoryview]] = deque()
        """Frames, or what is left of the first, with the time before which they may not leave."""
        self.queued_bytes = 0
        self.lanes = Lanes(numbers)
        self.retry_at = 0.0
        self.up_at = 0.0
        self.backoff = BACKOFF_SECONDS_MIN
        self.delay_seconds = 0.0
        self.is_blocked = False
        """Whether the socket takes no more for now, and is watched for when it does."""
        self.is_plain = False
        """Whether the next call is without TLS, because the last one with it has failed."""
        self.on_event: Callable[[int], None] = _ignore
        self.credentials = Credentials()
        """Those that were sent last."""
        self.response = b""
        """What the peer has sent back on this connection."""
        self.host = ""
        """The IP address that was dialled last."""
        self.sign_at = -inf
        """When anything last took a call to its address, or called as this node, whether or not that was accepted."""
        self.failures = 0
        """Calls in a row that reached nobody, or were refused."""


def _frame(messages: list[bytes]) -> bytes:
    """A frame is a RESP array. Most have one message, and need no list of pieces."""
    return b"*1\r\n$%d\r\n%b\r\n" % (len(messages[0]), messages[0]) if len(messages) == 1 else encode_command(messages)


def _waiting_bytes(link: _Link) -> int:
    return link.queued_bytes - max([len(part) for _, part in link.queue])


def _ignore(event: int) -> None:
    """Nothing is watched yet."""


def _no_delay(node: NodeId) -> float:
    return 0.0


def _refusal_on(link: _Link, sock: socket.socket) -> Refusal | None:
    """Why the peer has closed a connection, if it has said so. A write may have noticed the end first."""
    try:
        if link.call is not None:  # the peer has proved nothing, so it cannot stop this node
            return Refusal(decode_refusal(link.call.rest()).reason)
        if not link.response:
            take_keepalives(sock)
        refusal: Refusal = decode_refusal(link.response or sock.recv(RECORD_BYTES_MAX))
    except OSError, ValueError:
        return None
    return refusal


class Transport:
    """All connections of one node to its peers."""

    def __init__(
        self,
        hello: Hello,
        poller: Poller,
        receiver: Receiver,
        identity: Identity,
        now: Callable[[], float],
        clocks: PeerClocks,
        tls: Tls | None = None,
        *,
        is_tls_optional: bool = False,
        delay_to: Callable[[NodeId], float] = _no_delay,
        admits: Callable[[socket.socket], bool],
        log_starts: Callable[[], dict[int, int]] = dict,
    ) -> None:
        """
        Args:
            hello: what this node says first; its clock is looked at anew each time.
            now: monotonic seconds.
            tls: None: nodes speak in the clear.
            admits: judges the other end of a connection, if the nodes have no secret.
            log_starts: returns that field of the hello for each call.
        """
        self.hello = hello
        self.poller = poller
        self.receiver = receiver
        self.identity = identity
        self.now = now
        self.clocks = clocks
        self.tls = tls
        self.is_tls_optional = is_tls_optional
        self.greetings = Greetings(poller, now)
        self._clock_due = 0.0
        self.delay_to = delay_to
        """How many seconds later every frame for a peer leaves; for tests and benchmarks."""
        self.links: dict[NodeId, _Link] = {}
        self._unflushed: dict[NodeId, _Link] = {}
        """Those that may have something in `out`, so that a turn does not cost more with more peers."""
        self._numbers = count(hello.incarnation)  # others may still know what an earlier process has lent
        self.guests: set[NodeId] = set()
        """Nodes that called and are no members: they are dialled as long as their call lasts."""
        self._said: dict[str, float] = {}
        """What was said of peers that were refused, and when."""
        self._refusals: dict[NodeId, dict[tuple[str, int], str]] = {}
        """By member and address, why this node's calls have been refused since that member's last call."""
        self.dropped = 0
        """Messages for a peer that could not be reached."""
        self.moving: set[NodeId] = set()
        """Peers that have taken or sent a part of a long message since `take_moving`."""
        self.lost_at = -inf
        """A connection to a peer last failed at this time."""
        self.log_starts = log_starts
        self._admits = admits
        self.callers = Callers(self, receiver, admits)

    # -- set-up

    def set_peers(self, addresses: dict[NodeId, tuple[str, int]]) -> None:
        """Dials who is new, hangs up on who is gone."""
        for node in list(self.links):
            if node not in addresses and self.callers.has(node):
                self.guests.add(node)
            elif addresses.get(node) != self.links[node].address:
                why = "its address has changed" if node in addresses else NOT_A_MEMBER
                self._down(self.links.pop(node), why, is_failure=False)
        self.guests -= addresses.keys()
        for node, address in addresses.items():
            if node not in self.links:
                self.links[node] = _Link(node, address, self._numbers)
        self.tick()

    def change_hello(self, hello: Hello) -> None:
        """Dials everybody again if it differs: a peer reads a hello only at the start of a connection."""
        if hello != self.hello:
            self.hello = hello
            for link in self.links.values():
                if link.state in ("up", "proving"):
                    self._down(link, "this node announces a new address", is_failure=False)

    def update_credentials(self) -> None:
        """Sends them to the peers for which they have changed."""
        for link in list(self.links.values()):
            if link.state == "up" and (credentials := self.identity.credentials_for(link.node)) != link.credentials:
                link.credentials = credentials
                self.send(link.node, credentials)

    def close(self) -> None:
        """Hangs up on everybody."""
        for link in self.links.values():
            link.state = "down"  # on purpose: nobody needs to hear of it
            self._down(link, "closing")
        self.callers.close()
        self.greetings.close()

    def call_back(self, node: NodeId, address: tuple[str, int]) -> None:
        """Dials a node that has called: a member without waiting for the back-off, any other as a guest."""
        self._refusals.pop(node, None)
        if node in self.links:
            if self.links[node].state == "down":
                self.links[node].retry_at = 0.0
        elif node != self.hello.node:
            self.guests.add(node)
            self.links[node] = _Link(node, address, self._numbers)
            self.tick()

    def redial(self, node: NodeId) -> None:
        """Ends the link to a process that another one has replaced. The next call resolves the node's name again.

        The machine of a hung process keeps its connections open, so that link would never end by itself.
        """
        if node in self.links and self.links[node].state == "up":
            self._down(self.links[node], "another process has taken its place", is_failure=False)

    def forget_guest(self, node: NodeId) -> None:
        """A node has hung up: if it is no member, so does this one."""
        if node in self.guests:
            self.guests.discard(node)
            self._down(self.links.pop(node), NOT_A_MEMBER, is_failure=False)

    # -- sending

    def send(self, node: NodeId, message: PeerMessage) -> None:
        """Queues a message for this turn's frame; dropped when there is no connection."""
        encoded, kind = encode_peer_message(message), type(message)
        # What consensus, and transactions over shards, say to each other may come in any order.
        lane = Listeners if kind is Listeners else None
        # A leader's log will have what it is asked for, and it sends that to this node, too.
        self.send_encoded(node, encoded, lane=lane, lends=kind is Submit and len(encoded) > AHEAD_BYTES)

    def send_encoded(
        self,
        node: NodeId,
        encoded: bytes,
        *,
        head: bytes = b"",
        lane: Hashable = None,
        lends: bool = False,
    ) -> None:
        """The same for bytes that may be for several peers.

        Args:
            head: the beginning of a message whose rest is a long entry of the log. That is not copied then.
            lane: what has to arrive in order with it, even if that is long (`chunked_stream`).
            lends: whether the peer may soon have long parts of it to send.
        """
        link = self.links.get(node)
        if link is None or link.state != "up":
            self.dropped += 1
            return
        if head or len(encoded) > PIECE_BYTES or lane in link.lanes.by_name:
            self._prepare_lanes(link)
            if lends:
                link.lanes.put_and_lend(lane, encoded, self._due(link))
            else:
                link.lanes.put_with_gaps(lane, head, encoded, self._due(link), self.callers.assembly(node))
            self._write_lanes(link)
            return
        link.out.append(encoded)
        self._unflushed[node] = link

    def send_ahead(self, node: NodeId, value: bytes, *, is_kept: bool = False) -> int:
        """Sends a long value that an entry of the log will have, while others pass it.

        Args:
            is_kept: whether several messages may have it, until it is forgotten.

        Returns: its number for `has_left` and `forget`; 0: it cannot be done.
        """
        link = self.links.get(node)
        if link is None or link.state != "up":
            return 0
        self._prepare_lanes(link)
        number = link.lanes.put_ahead(value, self._due(link), is_kept=is_kept)
        self._write_lanes(link)
        return number

    def has_left(self, node: NodeId, number: int) -> bool | None:
        """Whether all of a value has left that was sent ahead. None: it is lost, or is in a message by now."""
        link = self.links.get(node)
        if link is None or not (number in link.lanes.values or number in link.lanes.kept):
            return None
        return link.lanes.has_left(number)

    def forget(self, node: NodeId, number: int) -> None:
        """A value that was sent ahead will not be in any message.

        Args:
            number: below 0: of one that the peer has lent.
        """
        link = self.links.get(node)
        if link is None or link.state != "up":
            return
        is_known = self.callers.assembly(node).borrowed.pop(-number, None) is not None
        if is_known or self.has_left(node, number) is not None:
            link.lanes.forget(number)
            self._write(link)

    def take_back(self, node: NodeId, number: int) -> Bytes | None:
        """What a peer has left out of a message, because it is from here."""
        link = self.links.get(node)
        return None if link is None else link.lanes.take_back(number)

    def _prepare_lanes(self, link: _Link) -> None:
        assert link.sock is not None
        self._end_frame(link)
        if not link.lanes.by_name:
            _keep_short(link.sock, PIECE_BYTES)

    def _write_lanes(self, link: _Link) -> None:
        lanes = link.lanes
        if lanes.bytes > LANES_BYTES_MAX and lanes.bytes - lanes.longest() > LANES_BYTES_MAX:
            self._down(link, "it reads too slowly")
        else:
            self._write(link)

    def is_under_way(self, node: NodeId, lane: Hashable) -> bool:
        """Whether something of a lane has yet to leave."""
        link = self.links.get(node)
        return link is not None and lane in link.lanes.by_name

    def is_up(self, node: NodeId) -> bool:
        link = self.links.get(node)
        return link is not None and link.state == "up"

    def connected(self) -> list[NodeId]:
        return [node for node, link in self.links.items() if link.state == "up"]

    def last_sign(self, node: NodeId) -> float:
        """Returns when anything last answered at a node's address, or called from there, even if it was refused."""
        link = self.links.get(node)
        if link is None:
            return -inf
        return link.sign_at if link.state in ("down", "dialling") else self.now()

    def note_call(self, node: int, host: str = "") -> None:
        """Notes a call, accepted or not, by the node that it names. A caller without a name is known by its host."""
        for link in self.links.values():
            if link.node == node or (host and link.host == host.removeprefix("::ffff:")):
                link.sign_at = self.now()

    def is_alive(self, node: NodeId) -> bool:
        """Whether a peer is connected and has been heard lately: the machine of a hung process keeps its connection."""
        return self.is_up(node) and self.callers.silent_seconds(node) < SILENT_SECONDS_MAX

    def flush(self) -> None:
        """Ends the turn: one frame per peer."""
        if len(self._unflushed) == 0:
            return
        links, self._unflushed = self._unflushed, {}
        for link in links.values():
            if link.out:
                self._end_frame(link)
                if link.queued_bytes > QUEUE_BYTES_MAX and _waiting_bytes(link) > QUEUE_BYTES_MAX:
                    self._down(link, "it reads too slowly")
                else:
                    self._write(link)

    def _end_frame(self, link: _Link) -> None:
        if link.out:
            frame, link.out = _frame(link.out), []
            link.queue.append((self._due(link), frame))
            link.queued_bytes += len(frame)

    def _due(self, link: _Link) -> float:
        """Before when a frame of now may not leave."""
        return self.now() + link.delay_seconds if link.delay_seconds else 0.0

    def _write(self, link: _Link) -> None:
        sock = link.sock
        if sock is None or (link.state != "up" and link.call is None):
            return
        pieces = 0
        while True:
            if not link.queue or (link.delay_seconds and link.queue[0][0] > self.now()):
                if not link.lanes.by_name or not self._take_piece(link):
                    break
                pieces += 1
            frame = link.queue[0][1]
            try:
                sent = 0 if pieces > PIECES_PER_TURN else send(sock, link.bare_fd, frame)
            except BlockingIOError:
                sent = 0
            except OSError as error:
                self._down(link, error.strerror or "error")
                return
            if not sent:
                if not link.is_blocked:
                    link.is_blocked = True
                    self.poller.watch(sock.fileno(), READABLE | WRITABLE, link.on_event)
                return
            link.queued_bytes -= sent
            if sent < len(frame):
                self.moving.add(link.node)
                link.queue[0] = (0.0, memoryview(frame)[sent:])  # not copied: a frame may have 100 MB
            else:
                link.queue.popleft()
        if link.is_blocked:
            link.is_blocked = False
            self.poller.watch(sock.fileno(), READABLE, link.on_event)

    def _take_piece(self, link: _Link) -> bool:
        """Has the next piece of a long message be the next frame, if there is one that may leave."""
        frame = link.lanes.take(self.now())
        if frame is None:
            return False
        self.moving.add(link.node)
        link.queue.appendleft((0.0, frame))
        link.queued_bytes += len(frame)
        if not link.lanes.by_name and link.sock is not None:
            _keep_short(link.sock, 0)
        return True

    def next_due(self) -> float | None:
        """When a delayed frame may leave next. A connection that takes no more says by itself when it does."""
        links = [link for link in self.links.values() if link.state == "up" and not link.is_blocked]
        dues = [link.queue[0][0] for link in links if link.queue]
        dues += [link.lanes.next_due() for link in links if link.lanes.by_name]
        return min(dues, default=None)

    def send_due(self) -> None:
        """Sends delayed frames whose time has come."""
        for link in self.links.values():
            if link.queue or link.lanes.by_name:
                self._write(link)

    # -- dialling

    def tick(self) -> None:
        """Dials who is down and due, and now and then says what time it is."""
        if self.clocks.has_stepped(self.now()) or self.now() >= self._clock_due:
            self.state([])
        self.greetings.give_up()
        self.callers.tick()
        for link in list(self.links.values()):
            if link.state == "up" and link.sock is not None and is_cut(link.sock):
                # The peer's machine is gone, or the way there: nothing will come on what it has dialled either.
                self._down(link, "it does not respond")
                self.callers.hang_up(link.node)
            elif link.state == "on trial" and (link.node not in self._refusals or link.retry_at <= self.now()):
                self._refusals.pop(link.node, None)
                self._use(link)
            elif link.state in ("dialling", "proving") and link.retry_at <= self.now():
                self._down(link, "no answer")
            elif link.state == "down" and link.retry_at <= self.now():
                self._dial(link)

    def state(self, quiesced: list[QuiescedGroup]) -> None:
        """Tells everybody the time, and which groups are quiesced here."""
        self._clock_due = self.now() + CLOCK_SECONDS
        message = Clock(self.clocks.wall_us(), quiesced)
        for node in self.connected():
            self.send(node, message)

    def take_moving(self) -> set[NodeId]:
        """Peers that have taken or sent a part of a long message since the last call. They live, though nothing else is
        heard of them until it is over."""
        moving, self.moving = self.moving, set()
        return moving

    def long_messages(self, node: NodeId) -> list[tuple[bool, int]]:
        """Returns the unfinished messages to and from a peer: whether each is incoming, and its number."""
        link = self.links.get(node)
        outgoing = [] if link is None else [(False, number) for number in link.lanes.unfinished()]
        return outgoing + [(True, number) for number in self.callers.assembly(node).unfinished()]

    def is_complete(self) -> bool:
        """Whether everybody is connected, and nothing waits to be sent."""
        links = self.links.values()
        return all(link.state == "up" and not (link.queue or link.out or link.lanes.by_name) for link in links)

    def _dial(self, link: _Link) -> None:
        name, port = link.address
        lookup = link.lookup = link.lookup or Lookup(name)
        host = lookup.address
        if not host and not lookup.failure:
            return  # the next tick looks again
        link.lookup, link.host = None, host
        if not host:
            self.say(f"cannot resolve the address of node {link.node}: {name}: {lookup.failure}")
            self._down(link, lookup.failure)
            return
        try:
            sock = socket.socket(family_of(host), socket.SOCK_STREAM)
        except OSError as error:  # no file may be opened, or this machine has no IPv6
            self.say(f"cannot dial node {link.node}: {error.strerror}")
            self._down(link, "no socket")
            return
        sock.setblocking(False)
        sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        link.sock, link.bare_fd = sock, bare_fd(sock)
        try:
            code = sock.connect_ex((host, port))
        except (OSError, OverflowError, TypeError, ValueError) as error:  # such as the zone of a missing interface
            self.say(f"cannot dial node {link.node} at {address_text(host, port)}: {error}")
            code = errno.EINVAL
        if code not in (0, errno.EINPROGRESS):
            self._down(link, errno.errorcode.get(code, str(code)))
            return
        link.state = "dialling"
        link.retry_at = self.now() + DIAL_SECONDS
        link.is_blocked = True
        link.on_event = lambda event: self._link_event(link, event)
        self.poller.watch(sock.fileno(), READABLE | WRITABLE, link.on_event)

    def _link_event(self, link: _Link, event: int) -> None:
        sock = link.sock
        if sock is None:
            return
        if link.state == "dialling":
            code = sock.getsockopt(socket.SOL_SOCKET, socket.SO_ERROR)
            if code:
                self._down(link, errno.errorcode.get(code, str(code)))
            elif calls_itself(sock):
                self._down(link, "the socket connected to itself")
            elif event & WRITABLE and not self.hello.secret and not self._admits(sock):
                self.say(f"the peer port of node {link.node} belongs to another system user; set masterauth everywhere")
                self._down(link, "it is not admitted")
            elif event & WRITABLE:
                self._greet(link, sock)
            return
        if event & ~WRITABLE and link.call is not None:
            self._prove(link, sock, link.call)
        elif event & ~WRITABLE:
            try:
                if keepalives := take_keepalives(sock):
                    self.receiver.peer_working(link.node, keepalives)
                    return  # whatever follows has an event of its own
                data = sock.recv(RECORD_BYTES_MAX)  # only a refusal comes here, and the end
                link.response = data or link.response
            except BlockingIOError:
                data = b"-"
            except OSError:
                data = b""
            if not data:
                self._down(link, CLOSED)
                return
        self._write(link)

    def _greet(self, link: _Link, sock: socket.socket) -> None:
        """The call is taken."""
        if self.tls is None or link.is_plain:
            self._up(link)
            return

        def done() -> None:
            self.poller.watch(wrapped.fileno(), READABLE | WRITABLE, link.on_event)
            self._up(link)

        def failed(why: str) -> None:
            consequence = "; retrying without TLS" if self.is_tls_optional else ""
            self.say(f"TLS handshake failed with node {link.node}: {why or CLOSED}{consequence}")
            self._down(link, why)
            link.is_plain = self.is_tls_optional

        link.state = "greeting"
        self.poller.unwatch(sock.fileno())
        try:
            wrapped = self.tls.of_called(sock)
        except OSError as error:
            self._down(link, error.strerror or "error")
            return
        link.sock, link.bare_fd = wrapped, bare_fd(wrapped)
        self.greetings.begin(wrapped, done, failed)

    def _up(self, link: _Link) -> None:
        """Says hello. Where the last call was refused, the node hears of this one only when it has lasted."""
        link.up_at, link.response = self.now(), b""
        link.delay_seconds = self.delay_to(link.node)
        if self.hello.secret:
            link.call = call = Call(self.hello.secret, self.hello.node, link.node)
            link.state, link.retry_at = "proving", self.now() + DIAL_SECONDS
            link.queue.append((0.0, encode_command([encode_peer_message(Challenge(call.nonce))])))
            self._write(link)
            return
        link.state = "up"
        self._queue_hello(link, b"")
        is_on_trial = link.address in self._refusals.get(link.node, ())
        self._write(link)
        if not is_on_trial:
            self.receiver.peer_connected(link.node)
        elif link.state == "up":
            link.state, link.retry_at = "on trial", self.now() + DIAL_SECONDS

    def _queue_hello(self, link: _Link, secret: bytes) -> None:
        link.credentials, clock_us = self.identity.credentials_for(link.node), self.clocks.wall_us()
        hello = changed(self.hello, clock_us=clock_us, called=link.node, credentials=link.credentials, secret=secret)
        hello = changed(hello, log_starts=self.log_starts())
        link.queue.append((0.0, encode_command([encode_peer_message(hello)])))

    def _prove(self, link: _Link, sock: socket.socket, call: Call) -> None:
        """Takes the next step of the exchange. A peer without a proof gets nothing, but may still send its refusal."""
        try:
            data = sock.recv(RECORD_BYTES_MAX)
        except BlockingIOError:
            return
        except OSError:
            data = b""
        if not data or len(call.rest()) > RECORD_BYTES_MAX:
            self._down(link, CLOSED)
        elif own_proof := call.receive(data):
            link.retry_at = self.now() + DIAL_SECONDS
            self._queue_hello(link, own_proof)
        elif call.is_proven():
            link.call, link.response = None, call.rest().lstrip(ALL_BYTES)
            if link.address in self._refusals.get(link.node, ()):
                link.state, link.retry_at = "on trial", self.now() + DIAL_SECONDS
            else:
                self._use(link)

    def _use(self, link: _Link) -> None:
        link.state = "up"
        self.update_credentials()  # they may have changed since the hello, and must come before other messages
        self._write(link)
        self.receiver.peer_connected(link.node)

    def _down(self, link: _Link, reason: str, *, is_failure: bool = True) -> None:
        was_up = link.state == "up"
        link.sign_at = self.last_sign(link.node) if link.node in self.links else link.sign_at
        was_short = self.now() - link.up_at < SHORT_SECONDS
        if was_up and not was_short:
            link.backoff = BACKOFF_SECONDS_MIN
        has_said_hello = was_up or link.state in ("proving", "on trial")
        refusal = _refusal_on(link, link.sock) if has_said_hello and is_failure and link.sock is not None else None
        link.failures = link.failures + 1 if not was_up or (refusal is not None and refusal.reason) else 0
        if link.call is not None and refusal is None and reason == CLOSED:
            self.say(f"node {link.node} has not proved the secret; check its log, and that it has the same masterauth")
        link.call, link.on_event = None, _ignore
        if link.sock is not None:
            self.greetings.forget(link.sock.fileno())
            self.poller.unwatch(link.sock.fileno())
            link.sock.close()
            link.sock = None
        link.state = "down"
        link.is_plain = False
        link.retry_at = self.now() + link.backoff
        link.backoff = min(link.backoff * 2, BACKOFF_SECONDS_MAX)
        link.queue.clear()
        link.queued_bytes = 0
        link.lanes = Lanes(self._numbers)
        link.out.clear()
        if refusal is not None:
            self._report_refusal(link, refusal)
        if was_up:
            self.lost_at = self.now() if is_failure else self.lost_at
            if not is_failure:
                self.receiver.log("info", f"closed the connection to node {link.node}: {reason}")
            elif refusal is None and was_short and reason == CLOSED:
                self.say(f"connection to node {link.node} ended at once: {reason} (check that node's log)")
            elif refusal is None:
                self.receiver.log("warning", f"connection to node {link.node} lost: {reason}")
            self.receiver.peer_lost(link.node)

    def _report_refusal(self, link: _Link, refusal: Refusal) -> None:
        if refusal.reason not in ("", self._refusals.get(link.node, {}).get(link.address)):
            self._refusals.setdefault(link.node, {})[link.address] = refusal.reason
            place, reason = address_text(*link.address), "".join(filter(str.isprintable, refusal.reason[:300]))
            self.receiver.log("warning", f"the node at {place}, dialled as node {link.node}, refuses: {reason}")
        self.identity.refused(link.node, refusal)

    def say(self, what: str, subject: str = "") -> None:
        """Logs why a call was in vain, now and then: the next one comes soon, and is in vain too.

        Args:
            subject: what makes it the same as before, if its text differs each time.
        """
        now = self.now()
        self._said = {text: at for text, at in self._said.items() if now - at < REFUSAL_SECONDS}
        if (subject or what) not in self._said:
            self._said[subject or what] = now
            self.receiver.log("warning", what)


def _keep_short(sock: socket.socket, size: int) -> None:
    """How much the system takes of a connection beyond what it is sending; 0: as much as ever. Others wait for that."""
    with suppress(OSError):  # it has ended, which the next event tells
        sock.setsockopt(socket.IPPROTO_TCP, TCP_NOTSENT_LOWAT, size)


def is_cut(sock: socket.socket) -> bool:
    """Whether nothing arrives at the other end of a connection any more. A process that is stopped, or busy, does not
    read, but its machine confirms what has come."""
    retransmissions = sock.getsockopt(socket.IPPROTO_TCP, socket.TCP_INFO, 8)[2]
    return retransmissions >= RETRANSMISSIONS_MAX


def calls_itself(sock: socket.socket) -> bool:
    """Whether a call to a port of this machine that nobody listens on was given that very port as its own end.

    TCP connects such a call to itself, and the process that should listen there could not start.
    """
    try:
        return bool(sock.getsockname() == sock.getpeername())
    except OSError:
        return False  # the connection has ended since, which the next event tells
