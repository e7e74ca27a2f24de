"""The replies that a client's socket has not taken yet."""

import socket
from collections import deque
from itertools import islice
from typing import Final

SEND_CHUNKS_MAX: Final = 64
"""One `sendmsg` gets at most so many replies."""
SEND_BYTES_MAX: Final = 4 * 1024 * 1024
"""One turn sends a client about this much at most, so that a huge reply does not delay the others."""


class Unsent:
    """A queue of bytes, which the output buffer limits of the client's class bound."""

    def __init__(self) -> None:
        self.chunks: deque[bytes | memoryview] = deque()
        self.size = 0
        self._above_soft_limit_since = 0.0

    def add(self, chunk: bytes | memoryview) -> None:
        self.chunks.append(chunk)
        self.size += len(chunk)

    def extend(self, chunks: list[bytes], size: int) -> None:
        self.chunks.extend(chunks)
        self.size += size

    def clear(self) -> None:
        self.chunks.clear()
        self.size = 0

    def send(self, sock: socket.socket) -> int:
        """Sends what the socket takes, without copying the rest. Returns the number of bytes. Raises: OSError."""
        total = 0
        while self.chunks and total < SEND_BYTES_MAX:
            chunks: list[bytes | memoryview] = []
            size = 0
            for chunk in islice(self.chunks, SEND_CHUNKS_MAX):
                chunks.append(chunk)
                size += len(chunk)
                if total + size >= SEND_BYTES_MAX:
                    break
            try:
                sent = sock.sendmsg(chunks)
            except BlockingIOError:
                break
            total += sent
            self._drop(sent)
            if sent < size:
                break
        return total

    def _drop(self, sent: int) -> None:
        chunks = self.chunks
        self.size -= sent
        while chunks and len(chunks[0]) <= sent:
            sent -= len(chunks.popleft())
        if sent:
            chunks[0] = memoryview(chunks[0])[sent:]

    def exceeds(self, limits: tuple[int, int, int], now: float) -> bool:
        """Returns whether it is above the hard limit, or has been above the soft one for that one's seconds."""
        hard, soft, soft_seconds = limits
        if 0 < hard < self.size:
            return True
        if not 0 < soft < self.size:
            self._above_soft_limit_since = 0.0
            return False
        self._above_soft_limit_since = self._above_soft_limit_since or now
        return now - self._above_soft_limit_since > soft_seconds
