"""`python -m makoredis.boot.ping`: whether the server of this container answers. Status 0: it does.

A server writes its address to the file that `MAKOREDIS_ADDRESS_FILE` names, so whoever asks needs to know neither its
options nor its configuration. This is run every few seconds, so it imports next to nothing.
"""

import os
import socket
import sys

ADDRESS_FILE = "MAKOREDIS_ADDRESS_FILE"
SECONDS = 2.0


def main() -> int:
    """Returns the exit status."""
    path = os.environ.get(ADDRESS_FILE)
    if path is None:
        return _fail(f"{ADDRESS_FILE} is not set")
    try:
        with open(path, encoding="utf-8") as file:
            words = file.read().rsplit(maxsplit=2)
        if not words:
            return _fail("it is loading its data")
        host, port, kind = words
        with _connect(host, int(port)) as sock:
            if kind == "tls":
                # Whoever hangs up on a client that says nothing is there; a handshake would take certificates.
                sock.shutdown(socket.SHUT_WR)
                sock.recv(64)
                return 0
            sock.sendall(b"PING\r\n")
            return 0 if sock.recv(64)[:1] in (b"+", b"-") else _fail("it does not respond")
    except (OSError, ValueError) as error:
        return _fail(str(error))


def _connect(host: str, port: int) -> socket.socket:
    """With port 0, the host is the path of a Unix socket."""
    if port:
        return socket.create_connection((host, port), SECONDS)
    sock = socket.socket(socket.AF_UNIX)
    sock.settimeout(SECONDS)
    sock.connect(host)
    return sock


def _fail(why: str) -> int:
    print(f"makoredis is not healthy: {why}", file=sys.stderr)
    return 1


if __name__ == "__main__":
    sys.exit(main())
