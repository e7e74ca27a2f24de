"""A real Redis with replicas and Sentinels."""

import subprocess

import redis

from tests.cluster.processes import wait_for
from tools.ports import free_ports


def asker(port, password=None):
    """Returns a function that sends a command on one connection. It returns the plain reply, or an error's text."""
    connection = redis.Connection(port=port, password=password, protocol=2, decode_responses=True, socket_timeout=30)
    connection._parser.parse_error = lambda text: redis.ResponseError(text)

    def ask(*words):
        connection.send_command(*words)
        try:
            return connection.read_response()
        except redis.ResponseError as error:
            return str(error)

    return ask


class Deployment:
    """Its Sentinels call the master `m`, and take it for down after half a second. With an authority, all use TLS."""

    def __init__(self, folder, *, replicas=1, sentinels=2, password=None, program="redis-server", authority=None):
        self.folder, self.password, self.program, self.processes = folder, password, program, {}
        self.tls = {} if authority is None else authority.client_options(None)
        self.tls_files = {} if authority is None else authority.parameters("redis")
        self.master, *others = free_ports(1 + replicas + sentinels)
        self.replicas, self.sentinels = others[:replicas], others[replicas:]

    def __enter__(self):
        try:
            self._start_all()
        except BaseException:
            self.__exit__()
            raise
        return self

    def __exit__(self, *error):
        for port in self.processes:
            self.kill(port)

    def kill(self, port):
        self.processes[port].kill()
        self.processes[port].wait()

    def restart(self, port):
        self.kill(port)
        self.processes[port] = subprocess.Popen(self.processes[port].args, stdout=subprocess.DEVNULL)
        wait_for(self.client(port).ping, "it answers again")

    def client(self, port):
        return redis.Redis(port=port, password=self.password, retry=None, **self.tls)

    def _start(self, port, lines, *options):
        folder = self.folder / str(port)
        folder.mkdir(parents=True)
        if self.tls:
            lines = [*lines, "port 0", f"tls-port {port}", "tls-auth-clients no", "tls-replication yes"]
            lines += map(" ".join, self.tls_files.items())
        (folder / "redis.conf").write_text("\n".join(["bind 127.0.0.1", f"port {port}", f"dir {folder}", *lines, ""]))
        command = [self.program, folder / "redis.conf", *options]
        self.processes[port] = subprocess.Popen(command, stdout=subprocess.DEVNULL)

    def _start_all(self):
        lines = ['save ""', "repl-diskless-sync-delay 0"]
        lines += [f"requirepass {self.password}", f"masterauth {self.password}"] if self.password else []
        self._start(self.master, lines)
        wait_for(self.client(self.master).ping, "the master answers")
        for port in self.replicas:
            self._start(port, [*lines, f"replicaof 127.0.0.1 {self.master}"])
        for port in self.replicas:
            wait_for(lambda port=port: self.client(port).info()["master_link_status"] == "up", "a replica is linked")
        lines = [f"sentinel monitor m 127.0.0.1 {self.master} {len(self.sentinels) // 2 + 1}"]
        lines += ["sentinel down-after-milliseconds m 500"]
        lines += [f"sentinel auth-pass m {self.password}"] if self.password else []
        for port in self.sentinels:
            self._start(port, lines, "--sentinel")
        for port in self.sentinels:
            wait_for(lambda port=port: self._knows_all(port), "a Sentinel knows the others")

    def _knows_all(self, port):
        facts = redis.Redis(port=port, retry=None, **self.tls).sentinel_master("m")
        return (facts["num-slaves"], facts["num-other-sentinels"]) == (len(self.replicas), len(self.sentinels) - 1)
