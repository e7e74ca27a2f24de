"""What the transport knows of its sockets. The rest of it is tested by the clusters of real processes."""

import contextlib
import os
import resource
import socket
import time
from collections.abc import Callable, Iterator, Sequence
from typing import Any

import msgspec
import pytest

from makoredis.base.ids import Index, NodeId, Term
from makoredis.cluster.net import transport as transport_module
from makoredis.cluster.net.chunked_stream import PIECE, PIECE_BYTES, Assembly
from makoredis.cluster.net.clocks import PeerClocks
from makoredis.cluster.net.inbound import LIMITS, STRANGERS_MAX
from makoredis.cluster.net.messages import (
    PROTOCOL_VERSION,
    Credentials,
    Followed,
    Hello,
    PeerMessage,
    decode_peer_message,
    encode_long,
    encode_peer_message,
)
from makoredis.cluster.net.transport import (
    DIAL_SECONDS,
    QUEUE_BYTES_MAX,
    READABLE,
    REFUSAL_SECONDS,
    WRITABLE,
    Transport,
    calls_itself,
)
from makoredis.consensus.core import Limits
from makoredis.consensus.messages import AppendRequest, decode_message
from makoredis.consensus.types import Entry, EntryKind
from resp.encode import encode_command
from resp.parser import RequestLimits, RequestParser


def test_the_largest_entry_is_not_refused() -> None:
    """It would be sent again and again. It may be the largest value that a request may have, and a little more."""
    largest = Limits().entry_bytes_max
    assert largest > 2 * RequestLimits().query_buffer_bytes_max
    parser = RequestParser(LIMITS, is_binary=True)
    parser.parse(b"*1\r\n$%d\r\n" % (largest + 1000))
    assert not parser.broken


def test_a_call_that_reached_itself() -> None:
    with socket.socket() as caller:
        caller.bind(("127.0.0.1", 0))
        caller.connect(caller.getsockname())
        assert calls_itself(caller)


def test_a_call_that_reached_another() -> None:
    with socket.create_server(("127.0.0.1", 0)) as listener, socket.socket() as caller:
        caller.connect(listener.getsockname())
        assert not calls_itself(caller)


def test_a_call_that_has_ended() -> None:
    with socket.socket() as caller:
        assert not calls_itself(caller)


class Peers:
    """A poller, a receiver and an identity that note what is of interest."""

    def __init__(self) -> None:
        self.events: dict[int, Callable[[int], None]] = {}
        self.said: list[str] = []

    def watch(self, fd: int, events: int, on_event: Callable[[int], None]) -> None:
        self.events[fd] = on_event

    def unwatch(self, fd: int) -> None:
        self.events.pop(fd, None)

    def peer_called(self, node: NodeId) -> None:
        self.said.append(f"node {node} has called")

    def peer_message(self, sender: NodeId, message: PeerMessage, borrowed: Sequence[int] = ()) -> None:
        self.said.append(f"node {sender}: {type(message).__name__}")

    def peer_gone(self, node: NodeId) -> None:
        self.said.append(f"node {node} has gone")

    def peer_connected(self, node: NodeId) -> None:
        """Of no interest, as the rest."""

    def log(self, level: str, text: str) -> None:
        self.said.append(text)

    def credentials_for(self, node: NodeId) -> Credentials:
        return Credentials()

    def screen(self, hello: Hello) -> None: ...

    def refused(self, node: NodeId, refusal: object) -> None: ...

    def peer_lost(self, node: NodeId) -> None: ...


@contextlib.contextmanager
def connected() -> Iterator[tuple[Transport, RequestParser, socket.socket]]:
    """A transport with a link to node 2, and the other end of that."""
    peers: Any = Peers()
    hello = Hello(PROTOCOL_VERSION, "test", 1, 7, 0)
    transport = Transport(hello, peers, peers, peers, lambda: 5.0, PeerClocks(250, lambda: 0), admits=bool)
    with socket.create_server(("127.0.0.1", 0)) as listener:
        transport.set_peers({NodeId(2): listener.getsockname()})
        other, _ = listener.accept()
        with other:
            [on_event] = peers.events.values()
            on_event(WRITABLE)
            yield transport, RequestParser(), other
            transport.close()


def received(parser: RequestParser, other: socket.socket) -> list[list[bytes]]:
    other.settimeout(0.05)
    with contextlib.suppress(TimeoutError):
        return [frame for frame in parser.parse(other.recv(65536)) if frame[0] in (b"a", b"b", b"c")]
    return []


def test_the_messages_of_a_turn_leave_in_one_frame() -> None:
    with connected() as (transport, parser, other):
        received(parser, other)
        transport.send_encoded(NodeId(2), b"a")
        transport.send_encoded(NodeId(2), b"b")
        assert received(parser, other) == []
        transport.flush()
        assert received(parser, other) == [[b"a", b"b"]]


def received_until(transport: Transport, other: socket.socket, last: bytes) -> list[bytes]:
    """The messages behind the greeting, up to this one."""
    other.settimeout(0.01)  # what is there may be read before the connection takes more
    parser, assembly, said = RequestParser(is_binary=True), Assembly(lambda number: None), []
    while last not in said:
        transport.send_due()
        with contextlib.suppress(TimeoutError):
            for frame in parser.parse(other.recv(1 << 20)):
                said += [assembly.take(frame)] if frame[0] == PIECE else frame
    return [message for message in said if message is not None][1:]


def test_a_message_above_the_limit_is_sent_with_what_comes_behind_it(monkeypatch: pytest.MonkeyPatch) -> None:
    """A value of 100 MB: were the connection given up, it would be sent anew, and given up again, for ever."""
    limit = 16 << 20
    monkeypatch.setattr(transport_module, "LANES_BYTES_MAX", limit)
    with connected() as (transport, _, other):
        for message in (bytes(limit + 1), b"a"):
            transport.send_encoded(NodeId(2), message, lane="log")
            transport.flush()
        assert transport.is_up(NodeId(2))
        assert transport.take_moving() == {2}, "it lives, though nothing is heard of it"
        assert not transport.take_moving()
        assert [len(message) for message in received_until(transport, other, b"a")] == [limit + 1, 1]
        for _ in range(5):
            transport.send_encoded(NodeId(2), bytes(limit // 2), lane="log")
            transport.flush()
        assert not transport.is_up(NodeId(2)), "what waits behind a message is limited"


def test_a_peer_of_another_version_is_refused_and_not_spoken_of_each_time_it_calls() -> None:
    peers: Any = Peers()
    now = [100.0]
    hello = Hello(PROTOCOL_VERSION, "test", 1, 7, 0)
    transport = Transport(hello, peers, peers, peers, lambda: now[0], PeerClocks(250, lambda: 0), admits=bool)
    transport.callers.listen("127.0.0.1", 0)
    assert transport.callers._listener is not None
    address = transport.callers._listener.getsockname()

    def call(version: int, node: int) -> None:
        with socket.create_connection(address) as caller:
            assert transport.callers._listener is not None
            peers.events[transport.callers._listener.fileno()](READABLE)
            caller.sendall(encode_command([encode_peer_message(Hello(version, "test", node, 8, 0))]))
            [inbound] = transport.callers.by_fd.values()
            inbound.sock.setblocking(True)  # what was sent is on its way
            peers.events[inbound.sock.fileno()](READABLE)
            assert transport.callers.by_fd == {}, "it was hung up on"

    for _ in range(3):
        call(PROTOCOL_VERSION + 1, 2)
    call(PROTOCOL_VERSION - 1, 3)
    refused = "refused a peer: node {} uses version {} of the peer protocol, this node {}; "
    assert [text.partition("run makoredis versions")[0] for text in peers.said] == [
        refused.format(2, PROTOCOL_VERSION + 1, PROTOCOL_VERSION),
        refused.format(3, PROTOCOL_VERSION - 1, PROTOCOL_VERSION),
    ]
    now[0] += REFUSAL_SECONDS
    call(PROTOCOL_VERSION + 1, 2)
    assert len(peers.said) == 3
    transport.close()


def test_a_peer_that_hangs_up_at_once_is_called_less_often_and_spoken_of_now_and_then() -> None:
    peers: Any = Peers()
    now = [100.0]
    hello = Hello(PROTOCOL_VERSION, "test", 1, 7, 0)
    transport = Transport(hello, peers, peers, peers, lambda: now[0], PeerClocks(250, lambda: 0), admits=bool)
    calls = 0
    with socket.create_server(("127.0.0.1", 0)) as listener:
        transport.set_peers({NodeId(2): listener.getsockname()})
        [link] = transport.links.values()
        while now[0] < 100 + REFUSAL_SECONDS:
            if link.state == "dialling":
                other, _ = listener.accept()
                other.close()
                calls += 1
                link.on_event(WRITABLE)
                assert link.sock is not None
                link.sock.setblocking(True)  # the hanging up is on its way
                link.on_event(READABLE)
            assert link.state == "down"
            now[0] += 0.05
            transport.tick()
    assert 10 < calls < 20
    assert [text.partition(":")[0] for text in peers.said] == ["connection to node 2 ended at once"]
    transport.close()


def test_a_call_that_nobody_takes_is_begun_anew() -> None:
    """As of a machine without power, which says nothing at all."""
    peers: Any = Peers()
    now = [100.0]
    hello = Hello(PROTOCOL_VERSION, "test", 1, 7, 0)
    transport = Transport(hello, peers, peers, peers, lambda: now[0], PeerClocks(250, lambda: 0), admits=bool)
    with socket.create_server(("127.0.0.1", 0), backlog=0) as listener, contextlib.ExitStack() as stack:
        for _ in range(2):  # there is room for one; whoever else calls is not answered
            caller = stack.enter_context(socket.socket())
            caller.setblocking(False)
            caller.connect_ex(listener.getsockname())
        transport.set_peers({NodeId(2): listener.getsockname()})
        [link] = transport.links.values()
        first = link.sock
        for _ in range(3):
            now[0] += DIAL_SECONDS / 2
            transport.tick()
        assert link.state == "dialling" and link.sock is not first
    transport.close()


def test_a_peer_that_confirms_nothing_is_hung_up_on_both_ways(monkeypatch: pytest.MonkeyPatch) -> None:
    """Or what its clients wait for would be taken from lists for them."""
    with called(encode_command([HELLO])) as (transport, said), socket.create_server(("127.0.0.1", 0)) as listener:
        transport.set_peers({NodeId(2): listener.getsockname()})
        [link] = transport.links.values()
        link.on_event(WRITABLE)
        transport.tick()
        assert transport.is_up(NodeId(2)) and transport.callers.by_fd
        monkeypatch.setattr(transport_module, "is_cut", lambda sock: True)
        transport.tick()
        assert not transport.is_up(NodeId(2)) and not transport.callers.by_fd
        assert said[1:] == ["connection to node 2 lost: it does not respond", "node 2 has gone"]


def test_a_connection_closed_on_purpose_is_not_reported_as_lost() -> None:
    with connected() as (transport, _, _):
        transport.set_peers({})
        assert transport.receiver.said == ["closed the connection to node 2: it is not in this node's member list"]


def test_who_is_not_found_does_not_end_the_node() -> None:
    """A name that is looked up in vain: the machine is gone, or MAKO ADD had a slip in it."""
    peers: Any = Peers()
    hello = Hello(PROTOCOL_VERSION, "test", 1, 7, 0)
    transport = Transport(hello, peers, peers, peers, time.monotonic, PeerClocks(250, lambda: 0), admits=bool)
    with socket.create_server(("127.0.0.1", 0)) as listener:
        port = listener.getsockname()[1]
        transport.set_peers({NodeId(2): ("no..name", port), NodeId(3): ("localhost", port)})
        until = time.monotonic() + 30
        while not (peers.said and transport.links[NodeId(3)].state == "dialling") and time.monotonic() < until:
            time.sleep(0.001)
            transport.tick()
        other, _ = listener.accept()
        other.close()
    assert transport.links[NodeId(2)].state == "down"
    assert peers.said[0].startswith("cannot resolve the address of node 2: no..name: ")
    transport.close()


HELLO = encode_peer_message(Hello(PROTOCOL_VERSION, "test", 2, 8, 0))


@contextlib.contextmanager
def called(*frames: bytes, callers: int = 1) -> Iterator[tuple[Transport, list[str]]]:
    """A transport that has heard what each of so many callers has said, and what came of it."""
    peers: Any = Peers()
    transport = Transport(
        Hello(PROTOCOL_VERSION, "test", 1, 7, 0), peers, peers, peers, lambda: 5.0, PeerClocks(250, int), admits=bool
    )
    transport.callers.listen("127.0.0.1", 0)
    assert transport.callers._listener is not None
    with contextlib.ExitStack() as stack:
        for _ in range(callers):
            caller = stack.enter_context(socket.create_connection(transport.callers._listener.getsockname()))
            peers.events[transport.callers._listener.fileno()](READABLE)
            for frame in frames:
                inbound = [*transport.callers.by_fd.values()][-1]
                caller.sendall(frame)
                inbound.sock.setblocking(True)  # what was sent is on its way
                peers.events[inbound.sock.fileno()](READABLE)
        yield transport, peers.said
        transport.close()


def test_what_comes_with_the_hello_is_heard() -> None:
    more = encode_command([encode_peer_message(Followed(1, 1)), bytes(20_000)])
    with called(encode_command([HELLO]) + more[:15_000], more[15_000:]) as (_, said):
        refused = "refused a peer: Expected `array`, got `int`"
        assert said[:3] == ["node 2 has called", "node 2: Followed", refused]


def test_a_second_hello_on_one_connection_is_refused() -> None:
    with called(encode_command([HELLO, HELLO])) as (transport, said):
        assert said == ["node 2 has called", "refused a peer: node 2 says hello twice", "node 2 has gone"]
        assert not transport.callers.has(NodeId(2))


def test_a_peer_whose_clock_is_ahead_does_not_fill_the_log() -> None:
    with called() as (transport, said):
        listener = transport.callers._listener
        for now, node, ahead_ms in ((5.0, 2, 300), (5.0, 2, 301), (5.0, 3, 302), (5.0 + REFUSAL_SECONDS, 2, 303)):
            transport.now = lambda now=now: now
            hello = Hello(PROTOCOL_VERSION, "test", node, 8, 1000 * ahead_ms)
            with socket.create_connection(listener.getsockname()) as caller:
                transport.poller.events[listener.fileno()](READABLE)
                caller.sendall(encode_command([encode_peer_message(hello)]))
                inbound = [*transport.callers.by_fd.values()][-1]
                inbound.sock.setblocking(True)  # what was sent is on its way
                transport.poller.events[inbound.sock.fileno()](READABLE)
        assert [text.partition(" ms ahead")[0] for text in said] == [
            f"refused a peer: the clock of node {each}" for each in ("2 is 300", "3 is 302", "2 is 303")
        ]


def test_who_has_not_said_hello_cannot_fill_the_memory() -> None:
    with called(b"*1\r\n$100000\r\n") as (transport, said):
        assert transport.callers.by_fd == {}
        assert said == ["refused a peer: it does not use the peer protocol; clients must use the client port"]


def test_a_message_of_lists_within_lists_is_refused() -> None:
    fields = msgspec.msgpack.decode(HELLO)
    one_more = b"\xdc" + (len(fields) + 1).to_bytes(2)
    # Python 3.14 recurses until the stack is full, which takes more than a stranger may send.
    before, depth = encode_command([HELLO]), 1_000_000
    nested = one_more + b"".join(map(msgspec.msgpack.encode, fields)) + b"\x91" * depth + b"\x01"
    data, expected = before + encode_command([nested]), ["refused a peer: its message is nested too deeply"]
    with called(*(data[at : at + 16_000] for at in range(0, len(data), 16_000))) as (transport, said):
        assert transport.callers.by_fd == {}
        assert said == ["node 2 has called", *expected, "node 2 has gone"]


def test_callers_that_say_nothing_are_hung_up_on_when_more_come() -> None:
    """They would use up the files that the process may open."""
    with called(callers=STRANGERS_MAX + 3) as (transport, said):
        assert len(transport.callers.by_fd) == STRANGERS_MAX
        assert said == []


def test_callers_wait_for_the_next_tick_if_no_more_files_may_be_opened() -> None:
    """The listener stays readable, and would keep the node's loop busy."""
    peers: Any = Peers()
    hello = Hello(PROTOCOL_VERSION, "test", 1, 7, 0)
    transport = Transport(hello, peers, peers, peers, lambda: 5.0, PeerClocks(250, lambda: 0), admits=bool)
    transport.callers.listen("127.0.0.1", 0)
    [(listener, on_event)] = peers.events.items()
    with socket.socket(fileno=os.dup(listener)) as same, socket.create_connection(same.getsockname()):
        limits = resource.getrlimit(resource.RLIMIT_NOFILE)
        next_file = os.dup(listener)
        os.close(next_file)
        resource.setrlimit(resource.RLIMIT_NOFILE, (next_file, limits[1]))
        try:
            on_event(READABLE)
        finally:
            resource.setrlimit(resource.RLIMIT_NOFILE, limits)
        assert not peers.events and not transport.callers.by_fd
        transport.tick()
        peers.events[listener](READABLE)
        assert len(transport.callers.by_fd) == 1
    transport.close()


def test_a_long_value_is_sent_as_it_is_in_order_with_the_rest() -> None:
    value = bytes(1 << 16)
    entries = [Entry(Term(3), Index(8), EntryKind.NORMAL, b"a"), Entry(Term(3), Index(9), EntryKind.NORMAL, value)]
    request = AppendRequest(Term(3), Index(7), Term(2), Index(6), entries)
    encoded, payload = encode_long(2, request)
    assert payload is value
    with connected() as (transport, _, other):
        transport.send_encoded(NodeId(2), b"a")
        transport.send_encoded(NodeId(2), payload, head=encoded, lane="log")
        transport.send_encoded(NodeId(2), b"b", lane="log")
        transport.flush()
        first, long, _ = received_until(transport, other, b"b")
        assert first == b"a"
        message = decode_peer_message(long)
        assert message.shard == 2 and decode_message(message.encoded) == request


def test_a_long_frame_may_wait_behind_a_short_one() -> None:
    """Or a value of 100 MB would cost the connection whenever the peer has something else to read."""
    with connected() as (transport, _, _other):
        for size in (QUEUE_BYTES_MAX // 4, QUEUE_BYTES_MAX + 1, 1):
            transport.send_encoded(NodeId(2), bytes(size))
            transport.flush()
        assert transport.is_up(NodeId(2))


def test_short_messages_pass_a_long_one() -> None:
    """Or heartbeats and everybody's requests would wait for a minute while a large value goes over a slow network."""
    value = bytes(20 * PIECE_BYTES)
    with connected() as (transport, _, other):
        other.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, PIECE_BYTES)
        transport.send_encoded(NodeId(2), b"a")
        transport.send_encoded(NodeId(2), value, lane="log")
        transport.send_encoded(NodeId(2), b"b")
        transport.send_encoded(NodeId(2), b"c", lane="log")
        transport.flush()
        assert transport.is_under_way(NodeId(2), "log") and not transport.is_complete()
        assert transport.next_due() is None, "the connection says when it takes more"
        assert received_until(transport, other, b"c") == [b"a", b"b", value, b"c"]
        assert transport.take_moving() == {2} and transport.is_complete()


def test_a_hello_of_the_release_is_decoded_so_that_its_version_is_named() -> None:
    released = msgspec.msgpack.encode([1, 6, "c", 2, 7, 0, "h", 1, "h", 2, 0, b"", 2, True, True, True])
    assert decode_peer_message(released).version == 6
