"""Publishers, subscribers and caching clients (`tests.feed_history`) at every node of a real cluster."""

import socket
import threading
import time
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from random import Random

from resp.encode import encode_command
from tests.cluster.processes import Cluster, Node, wait_for
from tests.feed_history import Cache, History, Peer, Publisher, Subscriber

MakePeer = Callable[[History, Random], Peer]
PAUSE_SECONDS = 0.05
"""Between two requests of a client."""


class Listening:
    """Threads that connect again whenever their connection ends. As a context manager it leaves none behind."""

    def __init__(self, cluster: Cluster, seed: int) -> None:
        self.cluster = cluster
        self.rng = Random(f"listening {seed}")
        self.history = History(time.monotonic, may_relay=seed % 2 == 1)
        self.covers_keys = False
        self.rests_until = 0.0
        """Nobody sends anything until then; monotonic seconds."""
        self._lock = threading.Lock()
        """For the history."""
        self._is_speaking = True
        self._stop = threading.Event()
        self._threads: list[threading.Thread] = []
        self._failures: list[Exception] = []

    def __enter__(self) -> "Listening":
        self._start(Publisher, Subscriber)
        return self

    def __exit__(self, *error: object) -> None:
        self._stop.set()
        for thread in self._threads:
            thread.join()

    def cover_keys(self) -> None:
        """Adds notifications and caching clients. They turn batching off, so a run has a part without them."""
        if not self.covers_keys:
            self.covers_keys = True
            self._start(partial(Subscriber, of_keys=True), Cache)

    def _start(self, *makers: MakePeer) -> None:
        for node in self.cluster.living():
            for make_peer in makers:
                arguments = (node, make_peer, Random(self.rng.random()))
                self._threads.append(threading.Thread(target=self._run, args=arguments, daemon=True))
                self._threads[-1].start()

    def _run(self, node: Node, make_peer: MakePeer, rng: Random) -> None:
        try:
            while not self._stop.wait(PAUSE_SECONDS) and node not in self.cluster.dead:
                with suppress(OSError), socket.create_connection((node.host, node.port), 60) as sock:
                    with self._lock:
                        peer = make_peer(self.history, rng)
                    try:
                        self._serve(sock, peer)
                    finally:
                        peer.is_open = False
        except Exception as error:  # noqa: BLE001 - `check` raises it
            self._failures.append(error)

    def _serve(self, sock: socket.socket, peer: Peer) -> None:
        sock.sendall(b"".join(map(encode_command, peer.first_requests())))
        sock.settimeout(PAUSE_SECONDS)
        speak_at = 0.0
        while not self._stop.is_set() and not peer.is_refused:
            if self._is_speaking and time.monotonic() > max(speak_at, self.rests_until):
                speak_at = time.monotonic() + PAUSE_SECONDS
                with self._lock:
                    requests = peer.next_requests()
                sock.sendall(b"".join(map(encode_command, requests)))
            with suppress(TimeoutError):
                data = sock.recv(65536)
                if not data:
                    return
                with self._lock:
                    peer.receive(data)

    def check(self) -> dict[str, int]:
        """To be called when all nodes run again. Returns how much was checked.

        Raises: AssertionError when the rule is violated.
        """
        self.cover_keys()
        wait_for(lambda: self._failures or all(self.history.counts().values()), "every kind of client hears something")
        self._is_speaking = False
        publishers = self.history.publishers
        wait_for(lambda: not any(each.is_open and each.unanswered for each in publishers), "publishers are answered")
        with suppress(AssertionError):
            wait_for(lambda: not self._problems(), "everything arrives")
        assert not self._failures, self._failures[:3]
        assert not (problems := self._problems()), problems[:3]
        return self.history.counts()

    def _problems(self) -> list[str]:
        with self._lock:
            keys = self.history.written_keys()
        written: set[bytes] = set()
        with self.cluster[1].client() as client:
            for at in range(0, len(keys), 500):
                some = keys[at : at + 500]
                written.update(key for key, value in zip(some, client.mget(some)) if value)
        with self._lock:
            return self.history.problems(written)
