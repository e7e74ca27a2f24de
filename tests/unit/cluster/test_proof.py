"""Two transports prove their secret to each other."""

import select
import socket
from contextlib import ExitStack, closing

import pytest

from makoredis.base.levels import LEVEL_MAX
from makoredis.base.record import wire_encode
from makoredis.cluster.net.clocks import PeerClocks
from makoredis.cluster.net.messages import (
    PROTOCOL_VERSION,
    Challenge,
    Credentials,
    Hello,
    Refusal,
    decode_peer_message,
    encode_peer_message,
)
from makoredis.cluster.net.proof import CALLED, CALLER, NO_PROOF, NONCE_BYTES, proof
from makoredis.cluster.net.transport import DIAL_SECONDS, Transport
from resp.encode import encode_command
from resp.parser import RequestParser
from tests.unit.cluster.test_transport import Peers

SECRET, NONCE = b"the nodes' secret", b"\xc0" * NONCE_BYTES


class End(Peers):
    """One node's transport, with a poller that runs on demand."""

    def __init__(self, node, secret=SECRET, level=LEVEL_MAX, **options):
        super().__init__()
        self.poll, self.level, self.refusals, self.now = select.poll(), level, [], 5.0
        hello = Hello(PROTOCOL_VERSION, "test", node, 7, 0, secret=secret, level_max=LEVEL_MAX)
        options.setdefault("admits", bool)
        self.transport = Transport(hello, self, self, self, lambda: self.now, PeerClocks(250, lambda: 0), **options)
        self.transport.callers.listen("127.0.0.1", 0)
        self.address = self.transport.callers._listener.getsockname()

    def watch(self, fd, events, on_event):
        super().watch(fd, events, on_event)
        self.poll.register(fd, events)

    def unwatch(self, fd):
        if self.events.pop(fd, None):
            self.poll.unregister(fd)

    def credentials_for(self, node):
        return Credentials(level=self.level)

    def refused(self, node, refusal):
        self.refusals.append(refusal)

    def peer_stated(self, node, quiesced): ...


def settle(*ends):
    while ready := [(end, *event) for end in ends for event in end.poll.poll(10)]:
        for end, fd, event in ready:
            end.events.get(fd, lambda event: None)(event)


@pytest.fixture
def stack():
    with ExitStack() as stack:
        yield stack


@pytest.fixture
def new(stack):
    def make(*arguments, **options):
        end = End(*arguments, **options)
        stack.enter_context(closing(end.transport))
        return end

    return make


def dialled(stack, end):
    """Returns the socket at which a node's call to node 2 arrives."""
    with socket.create_server(("127.0.0.1", 0)) as listener:
        end.transport.set_peers({2: listener.getsockname()})
        settle(end)
        return stack.enter_context(listener.accept()[0])


def first_message(sock):
    return decode_peer_message(RequestParser().parse(sock.recv(65536))[0][0])


def send(sock, end, message):
    sock.sendall(encode_command([encode_peer_message(message)]))
    settle(end)


@pytest.mark.parametrize(("node", "secret"), [(2, SECRET), (2, b"another"), (2, b""), (3, SECRET)])
def test_only_the_dialled_node_with_the_same_secret_is_a_peer(new, node, secret):
    caller, called = new(1), new(node, secret)
    caller.transport.set_peers({2: called.address})
    settle(caller, called)
    is_right = (node, secret) == (2, SECRET)
    assert (caller.transport.is_up(2), called.transport.callers.has(1)) == (is_right, is_right)
    assert is_right or (caller.said and called.said), "both logs say why"


def test_a_caller_that_sends_the_secret_itself_is_refused(stack, new):
    called = new(2)
    sock = stack.enter_context(socket.create_connection(called.address))
    send(sock, called, Hello(PROTOCOL_VERSION, "test", 1, 7, 0, secret=SECRET, called=2))
    assert b"requires a proof" in sock.recv(1000) and not called.transport.callers.has(1)


@pytest.mark.parametrize("answer", ["right", "none", "echo", "relayed"])
def test_a_called_node_counts_only_with_its_proof(stack, new, answer):
    caller = new(1)
    sock = dialled(stack, caller)
    nonces = first_message(sock).nonce + NONCE
    for piece in (NONCE[:5], NONCE[5:]):
        sock.sendall(piece)
        settle(caller)
    shown = first_message(sock).secret
    assert shown == proof(SECRET, CALLER, nonces, 1, 2)
    answers = {"right": proof(SECRET, CALLED, nonces, 1, 2), "none": NO_PROOF, "echo": shown}
    answers["relayed"] = proof(SECRET, CALLED, nonces, 1, 3)
    sock.sendall(answers[answer] + wire_encode(Refusal("it is lost", is_lost=True)))
    settle(caller)
    assert caller.transport.is_up(2) == (answer == "right")
    sock.close()
    settle(caller)
    assert caller.refusals == [Refusal("it is lost", is_lost=answer == "right")]


def test_a_proof_is_valid_for_one_call(stack, new):
    called, shown = new(2), b""
    for is_first in (True, False):
        sock = stack.enter_context(socket.create_connection(called.address))
        send(sock, called, Challenge(NONCE))
        nonces = NONCE + sock.recv(100)
        shown = shown or proof(SECRET, CALLER, nonces, 1, 2)
        send(sock, called, Hello(PROTOCOL_VERSION, "test", 1, 7, 0, secret=shown, called=2))
        assert sock.recv(100) == (proof(SECRET, CALLED, nonces, 1, 2) if is_first else NO_PROOF)
    assert called.said.count("node 1 has called") == 1


def test_a_silent_node_is_dialled_again(stack, new):
    caller = new(1)
    dialled(stack, caller)
    caller.now += DIAL_SECONDS
    caller.transport.tick()
    assert caller.transport.links[2].state == "down"


def test_without_a_secret_a_caller_is_judged_by_its_connection(new):
    caller, called = new(1, b""), new(2, b"", admits=lambda sock: False)
    caller.transport.set_peers({2: called.address})
    settle(caller, called)
    assert not called.transport.callers.has(1) and "masterauth" in called.said[0]
