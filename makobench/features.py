"""The CPU time of every kind of use, on one node beside redis-server: `makobench compare`, which `make bench` runs.

Both servers get the same requests, and take turns in rounds. Clients go in steps: all send, and then all receive.
A server is stopped while they send, so its batches do not depend on the speed of this process.
No reply may be an error, and a use's first replies must have the same elements by type on both servers.
"""

import os
import re
import resource
import signal
import socket
import ssl
import subprocess
import tempfile
from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, closing, contextmanager, suppress
from dataclasses import dataclass
from functools import partial
from http.client import HTTPConnection
from itertools import count, islice
from pathlib import Path
from random import Random
from statistics import geometric_mean, median
from typing import Any

import hiredis

from makobench.console import BenchError, Progress
from makobench.feature_cases import CONSTANTS, GROUPS, USER, Data, Use
from makobench.machine import cpu_seconds
from makobench.quiet import wait_until_quiet
from makobench.report import table
from makobench.servers import HOST, Deployment, reserve_port, start_makoredis, start_redis, topology_of
from makobench.target import REPLY_SECONDS
from resp.encode import encode_command

ROUND_SECONDS = 0.05
STEPS_MAX = 100
"""A round takes about that much of makoredis's CPU time, in at most this many steps."""
QUIET_SECONDS = 0.01
STOPPED_BYTES_MAX = 32_000
"""A longer request may not fit into the buffers of a stopped server's socket."""
WORST = 5
WRITERS = {"restore": "backup", "import": "export"}
"""These verbs read the file of another verb."""
_REPEATED = re.compile(r"\[(\d+) (.*?)\]")
_PLACEHOLDER = re.compile(rb"\{(\w+):?(\d*)\}")

Costs = dict[str, tuple[float, float]]
"""By title, the CPU µs per operation of makoredis and of redis-server; 0 if redis-server lacks the commands."""
Request = list[list[bytes]]


class UnknownCommand(BenchError):
    """A server lacks a command, as redis-server does without its modules."""


class Templates:
    """Fills in the templates of `feature_cases`."""

    def __init__(self) -> None:
        self._rng, self._unused = Random(1), count(1)
        words = [bytes(self._rng.choices(b"aeinorstldhcmu", k=2 + number % 7)) for number in range(2000)]
        self._text = b" ".join(self._rng.choices(words, k=20_000))

    def request(self, template: str, number: int = 0) -> Request:
        def repeated(match: re.Match[str]) -> str:
            return " ".join([match[2].replace("{i}", str(at)) for at in range(int(match[1]))])

        commands = _REPEATED.sub(repeated, template).replace("{k}", str(number)).encode().split(b";")
        return [[_PLACEHOLDER.sub(self._value, word) for word in each.split()] for each in commands if each.strip()]

    def _value(self, match: re.Match[bytes]) -> bytes:
        name, size = match[1].decode(), int(match[2] or 0)
        if name == "below":
            return b"%d" % self._rng.randrange(size)
        if name == "text":
            start = self._rng.randrange(len(self._text) - size)
            return self._text[start : start + size]
        if name == "noise":
            return self._rng.randbytes(size)
        if name == "fraction":
            return b"%r" % self._rng.random()
        return b"%d" % next(self._unused) if name == "u" else CONSTANTS[name].encode()


class Client:
    """A blocking connection."""

    def __init__(self, port: int, tls: ssl.SSLContext | None = None) -> None:
        self.socket = socket.create_connection((HOST, port), REPLY_SECONDS)
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        if tls:
            self.socket = tls.wrap_socket(self.socket, server_hostname=HOST)
        self._reader = hiredis.Reader()

    def receive(self, reply_count: int) -> list[Any]:
        """Raises: BenchError if a reply is an error or contains one."""
        replies: list[Any] = []
        while len(replies) < reply_count:
            if (reply := self._reader.gets()) is not False:
                replies.append(reply)
            elif data := self.socket.recv(1 << 18):
                self._reader.feed(data)
            else:
                raise BenchError("the server has closed a connection")
        for reply in replies:
            for each in reply if isinstance(reply, list) else [reply]:
                if isinstance(each, Exception):
                    raise (UnknownCommand if "unknown command" in str(each) else BenchError)(str(each))
        return replies

    def call(self, request: Request) -> list[Any]:
        self.socket.sendall(b"".join(map(encode_command, request)))
        return self.receive(len(request))

    def discard(self) -> None:
        """Drops the bytes that have arrived."""
        self.socket.setblocking(False)
        with suppress(BlockingIOError):
            while self.socket.recv(1 << 18):
                pass

    def close(self) -> None:
        self.socket.close()


@dataclass
class Server:
    deployment: Deployment
    tls_port: int
    tls: ssl.SSLContext
    http_port: int = 0
    """Only makoredis has one."""

    @property
    def port(self) -> int:
        return self.deployment.nodes[0].address[1]

    @property
    def pid(self) -> int:
        return self.deployment.nodes[0].process.pid

    def connect(self, *, is_tls: bool = False) -> Client:
        return Client(self.tls_port, self.tls) if is_tls else Client(self.port)

    def call(self, request: Request) -> list[Any]:
        with closing(self.connect()) as client:
            return client.call(request)

    def seconds_of(self, work: Callable[[], object]) -> float:
        """Returns the CPU time of the server and of the tools that some work runs, with its background work."""
        wait_until_quiet(self.deployment, QUIET_SECONDS)
        before = self._seconds()
        work()
        wait_until_quiet(self.deployment, QUIET_SECONDS)
        return self._seconds() - before

    def _seconds(self) -> float:
        return cpu_seconds(self.pid) + sum(resource.getrusage(resource.RUSAGE_CHILDREN)[:2])

    def exchange(self, clients: list[Client], requests: list[Request]) -> list[Any]:
        """Sends each client's request, and returns all replies."""
        encoded = [b"".join(map(encode_command, request)) for request in requests]
        with ExitStack() as stack:
            if len(encoded) > 1 and max(map(len, encoded)) <= STOPPED_BYTES_MAX:
                stack.callback(os.kill, self.pid, signal.SIGCONT)
                os.kill(self.pid, signal.SIGSTOP)
            for client, data in zip(clients, encoded):
                client.socket.sendall(data)
        return [client.receive(len(request)) for client, request in zip(clients, requests)]


class Users:
    """The clients of one use on one server."""

    def __init__(self, use: Use, server: Server, stack: ExitStack) -> None:
        self.server = server
        self._use, self._templates = use, Templates()
        self._others = [stack.enter_context(closing(server.connect())) for _ in range(use.others[0])]
        for number, client in enumerate(self._others):
            client.call(self._templates.request(use.others[1], number))
        pages = range(use.clients if use.http and server.http_port else 0)
        connect = partial(HTTPConnection, HOST, server.http_port, REPLY_SECONDS)
        self._browsers = [stack.enter_context(closing(connect())) for _ in pages]
        self._clients = [] if use.reconnects or pages else self._connected(stack)

    def _connected(self, stack: ExitStack) -> list[Client]:
        use, server = self._use, self.server
        clients = [stack.enter_context(closing(server.connect(is_tls=use.is_tls))) for _ in range(use.clients)]
        for words in self._templates.request(use.greeting):
            server.exchange(clients, [[words]] * len(clients))
        return clients

    def run(self, steps: int, templates: Templates, clients: int) -> list[Any]:
        """Returns the replies of the last step, in which only the first `clients` take part."""
        replies: list[Any] = []
        for _ in range(steps):
            if self._browsers:
                self._browse(templates)
                continue
            requests = [templates.request(self._use.request, number) for number in range(clients)]
            with ExitStack() as stack:
                replies = self.server.exchange(self._clients or self._connected(stack), requests)
        for client in self._others:
            client.discard()
        return replies

    def _browse(self, templates: Templates) -> None:
        for browser in self._browsers:
            [[method, path]] = templates.request(self._use.http)
            browser.request(method.decode(), path.decode())
        for browser in self._browsers:
            response = browser.getresponse()
            if not response.read() or response.status != 200:
                raise BenchError(f"HTTP status {response.status}, or an empty body")


@dataclass
class Features:
    program: Sequence[str]
    makoctl: Sequence[str]
    rounds: int = 3
    durability: str = "sync"

    def measure(self, wanted: str = "") -> Costs:
        """Measures the uses whose titles contain one of some parts, which have commas between them."""
        parts, costs, progress = wanted.lower().split(","), Costs(), Progress("compare")
        groups = [(data, [u for u in uses if any(part in u.title.lower() for part in parts)]) for data, uses in GROUPS]
        if not any(uses for _, uses in groups):
            titles = "; ".join(use.title for _, uses in GROUPS for use in uses)
            raise BenchError(f"--rows: '{wanted}' is in none of: {titles}")
        with tempfile.TemporaryDirectory(prefix="makobench-") as name, self._servers(Path(name)) as servers:
            file = Path(name, "copy")
            starts = {use.tool: self._tool(use.tool, servers[0], file) for _, us in groups for use in us if use.tool}
            for data, uses in groups:
                filled = _fill(servers, data) if uses else []
                for use in uses:
                    progress.show(use.title)
                    try:
                        if use.tool:
                            costs[use.title] = self._transfer(use, servers, file, starts[use.tool])
                        else:
                            costs[use.title] = self._requests(use, filled)
                    except BenchError as error:
                        raise BenchError(f"{use.title}: {error}") from None
        return costs

    @contextmanager
    def _servers(self, folder: Path) -> Iterator[list[Server]]:
        key, certificate = str(folder / "key.pem"), str(folder / "certificate.pem")
        request = f"req -x509 -newkey rsa:2048 -nodes -subj /CN=makobench -addext subjectAltName=IP:{HOST}"
        _run(["openssl", *request.split(), "-keyout", key, "-out", certificate])
        tls = ssl.create_default_context(cafile=certificate)
        parameters = {"tls-cert-file": certificate, "tls-key-file": key, "tls-auth-clients": "no"}
        topology = topology_of(1, durability=self.durability, http_api=True, parameters=parameters)
        with ExitStack() as stack:
            own_port, http_port, other_port = (reserve_port(stack) for _ in range(3))
            ports = {"tls_port": own_port, "http_port": http_port}
            mine = stack.enter_context(start_makoredis("makoredis", topology, self.program, ports=ports))
            given = {**parameters, "tls-port": str(other_port), "enable-debug-command": "local"}
            options = [word for name, value in given.items() for word in (f"--{name}", value)]
            theirs = stack.enter_context(start_redis(self.durability, options=options))
            servers = [Server(mine, own_port, tls, http_port), Server(theirs, other_port, tls)]
            for server in servers:
                server.call(Templates().request(USER))
            yield servers

    def _requests(self, use: Use, filled: list[tuple[Server, Templates]]) -> tuple[float, float]:
        with ExitStack() as stack:
            sides = [(Users(use, server, stack), templates) for server, templates in filled]
            shapes = [Counter(_types(users.run(1, templates, 1))) for users, templates in sides]
            if not (use.has_own_reply or use.http or shapes[0] == shapes[-1]):
                raise BenchError(f"the reply has {dict(shapes[0])}, and redis-server's has {dict(shapes[1])}")

            def seconds(steps: int) -> list[float]:
                return [u.server.seconds_of(partial(u.run, steps, templates, use.clients)) for u, templates in sides]

            steps = max(1, min(STEPS_MAX, int(2 * ROUND_SECONDS / seconds(2)[0])))
            rounds = [seconds(steps) for _ in range(self.rounds)]
        own, *other = (1e6 * median(each) / steps / use.clients for each in zip(*rounds))
        return own, sum(other)

    def _transfer(self, use: Use, servers: list[Server], file: Path, start_seconds: float) -> tuple[float, float]:
        """Measures once, because it takes long. The time that the tool needs for an empty server is deducted."""
        mine, theirs = servers
        own = self._tool(use.tool, mine, file) - start_seconds
        theirs.call([[b"SAVE"]])
        other = theirs.seconds_of(lambda: theirs.call(Templates().request(use.request)))
        if len({server.call([[b"DBSIZE"]])[0] for server in servers}) > 1:
            raise BenchError("the servers have different numbers of keys")
        return 1e6 * own, 1e6 * other

    def _tool(self, verb: str, server: Server, file: Path) -> float:
        """Returns the CPU time of a verb. One that loads keys gets an emptied server, and a file of its keys."""
        if verb in WRITERS:
            self._tool(WRITERS[verb], server, file)
            server.call([[b"FLUSHALL", b"SYNC"]])
        else:
            file.unlink(missing_ok=True)
            server.call([[b"SAVE"]])
        words = [*self.makoctl, "-p", str(server.port), verb, str(file)]
        if verb in ("import", "export"):
            words = [*self.program, verb, str(file), "--port", str(server.port)]
        return server.seconds_of(lambda: _run(words))


def _run(words: list[str]) -> None:
    done = subprocess.run(words, capture_output=True, text=True, check=False)
    if done.returncode:
        raise BenchError(f"{' '.join(words)} ended with status {done.returncode}: {done.stderr.strip()}")


def _fill(servers: list[Server], data: Data) -> list[tuple[Server, Templates]]:
    """Replaces the keys. Returns the servers that know the commands, each with the source of its next requests."""
    filled = []
    for server in servers:
        templates = Templates()
        requests = (templates.request(template, number) for times, template in data for number in range(times))
        try:
            with closing(server.connect()) as client:
                client.call([[b"FLUSHALL", b"SYNC"]])
                while batch := [words for request in islice(requests, 100) for words in request]:
                    client.call(batch)
                client.call([[b"SAVE"]])  # or a use would pay for the checkpoint of this data
            filled.append((server, templates))
        except UnknownCommand:
            if server is servers[0]:
                raise
    return filled


def _types(reply: Any) -> Iterator[str]:
    yield type(reply).__name__
    for each in reply if isinstance(reply, list) else ():
        yield from _types(each)


def report(costs: Costs) -> str:
    """Returns a table of all uses, followed by the geometric mean of their ratios and the worst ones."""
    rows = [
        (title, f"{own:,.1f}", *((f"{other:,.1f}", f"{own / other:.2f}") if other else ("no module", "")))
        for title, (own, other) in costs.items()
    ]
    text = table(("CPU µs per operation", "makoredis", "redis-server", "ratio"), rows)
    return f"{text}\n\n{summary(costs)}".rstrip()


def summary(costs: Costs) -> str:
    """Returns two sentences, with the geometric mean of the ratios and the worst ones; nothing if there is no ratio."""
    ratios = {title: own / other for title, (own, other) in costs.items() if other}
    if not ratios:
        return ""
    worst = "; ".join(f"{title}, {ratios[title]:.1f}" for title in sorted(ratios, key=lambda t: -ratios[t])[:WORST])
    mean = geometric_mean(ratios.values())
    return f"The geometric mean of {len(ratios)} ratios is **{mean:.2f}**. The highest are: {worst}."
