"""A deployment's whole life, from a Redis with Sentinels and back, by the manual's commands (test_life.py).

A seed chooses the old deployment's logins and TLS, the order of the procedures, and the hosts that they concern.
"""

import json
import random
import re
import secrets
import shutil
import signal
import ssl
import subprocess
import time
from contextlib import closing
from datetime import UTC, datetime
from pathlib import Path

from makoredis.client.profile import read_profile
from makoredis.client.wire import Address, Refused, Wire, plain
from tests.certificates import Authority
from tests.cluster.processes import WAIT_SECONDS, wait_for
from tests.unit.admin.test_restart import write_package

HOSTS = ("db1", "db2", "db3", "db4")
OWN = "makoredis-cluster/operator"
CTL = f"makoctl --profile {OWN}/admin.profile"
RUNBOOK = f"""\
makoredis init --from db1:26379 --hosts db1,db2,db3 --package makoredis-*-linux-x86_64.tar.gz
makoredis-cluster/deploy.sh db1 db2 db3
makoredis follow db1:26379 --master-name mymaster --users --verify --profile {OWN}/admin.profile
makoredis init --replace-sentinels
{CTL} health
"""
GO_BACK = f"{CTL} go-back db1:6379\n"


def _host_of(node):
    return (node["client_address"] or "").rpartition(":")[0]


class Life:
    def __init__(self, machines, seed, *, restarts_all):
        self.machines, self.own, self.random = machines, machines["operator"], random.Random(seed)
        self.order = self.random.sample(self.PROCEDURES, len(self.PROCEDURES))
        self.hosts, self.archiver, self.restarts_all = ["db1", "db2", "db3"], "db3", restarts_all
        self.has_tls, self.sentinel_password = seed % 4 == 3, "watch" * self.random.randrange(2)
        self.password = "the old password" * (seed % 5 != 4)
        self.login = self.random.choice([{"password": self.password or None}, {"username": "app", "password": "shop"}])
        self.variables = [f"REDISCLI_AUTH={self.password}", f"MAKOREDIS_SENTINEL_PASSWORD={self.sentinel_password}"]
        self.began, self.application = time.monotonic(), None

    def say(self, text):
        print(f"{time.monotonic() - self.began:5.0f} s  {text}", flush=True)

    def run(self, line):
        self.say(f"$ {line}")
        done = self.own.run("env", *self.variables, "sh", "-c", line)
        assert done.returncode == 0, f"{line}\n{done.stdout}{done.stderr}"
        return done.stdout

    def spawn(self, *words, **streams):
        command = [self.own.root / "enter", "env", *self.variables, *words]
        return subprocess.Popen(command, cwd=self.own.root, stdout=subprocess.PIPE, text=True, **streams)

    def ask(self, host, *words, profile="admin"):
        """Sends a command with a profile's login and files."""
        login = read_profile(self.own.path(f"{OWN}/{profile}.profile"))
        context = ssl.create_default_context(cafile=login.cacert)
        context.check_hostname = False
        if login.cert:
            context.load_cert_chain(login.cert, login.key)
        address = Address(self.machines[host].address, dict(login.addresses)[host], login.user, login.password, context)
        with self.own.network.inside(), closing(Wire(address, WAIT_SECONDS)) as wire:
            wire.ask(b"HELLO", b"3")
            return plain(wire.ask(*(word.encode() for word in words)))

    def status(self, host):
        time.sleep(0.25)
        try:
            return self.ask(host, "MAKO", "STATUS") | {"health": self.ask(host, "MAKO", "HEALTH")}
        except Refused as error:
            raise OSError(error) from None

    # -- the old deployment

    def begin(self):
        """Starts a master, two replicas, three Sentinels and the application."""
        authority = Authority(self.own.path("old-tls")) if self.has_tls else None
        master = self.machines["db1"].address
        for host in self.hosts:
            lines = [f'{name} "{self.password}"' for name in ("requirepass", "masterauth") if self.password]
            lines += ['save ""', "repl-diskless-sync-delay 0", *["protected-mode no"] * (not self.password)]
            lines += ["databases 32", "notify-keyspace-events Ex", "maxmemory 200mb", "user backup on >copy +sync"]
            lines += ["user app on >shop ~* &* +@all -@admin", *[f"replicaof {master} 6379"] * (host != "db1")]
            self._start_redis(host, "redis-server", 6379, lines, authority)
        for host in ("db2", "db3"):
            wait_for(lambda host=host: "with success" in self.machines[host].output(), "a replica is linked")
        for host in self.hosts:
            lines = [f"sentinel monitor mymaster {master} 6379 2"]
            lines += [f'sentinel auth-pass mymaster "{self.password}"'] * bool(self.password)
            lines += [f"requirepass {self.sentinel_password}"] * bool(self.sentinel_password)
            self._start_redis(host, "redis-sentinel", 26379, lines, authority, "--sentinel")
        for host in self.hosts:
            wait_for(lambda host=host: self.machines[host].output().count("+sentinel ") >= 2, "the Sentinels have met")
        if authority:
            authority.issue("tool", self.own.network.address(254))
        # The old certificates name addresses, and the application checks those.
        tls = authority.client_options() | {"ssl_check_hostname": True} if authority else {}
        settings = {"sentinel": tls | {"password": self.sentinel_password or None}, "master": tls | self.login}
        settings["hosts"] = [self.machines[host].address if authority else host for host in self.hosts]
        script = Path(__file__).with_name("life_application.py")
        self.application = self.spawn("python", script, json.dumps(settings), stdin=subprocess.PIPE)
        self.check_application()

    def _start_redis(self, host, unit, port, lines, authority, *options):
        machine, folder = self.machines[host], f"/var/lib/{unit}"
        machine.path(folder).mkdir()
        ports = [f"port {port}"]
        if authority:
            certificate, key = authority.issue(f"{unit}-{host}", machine.address)
            ports = ["port 0", f"tls-port {port}", f"tls-cert-file {certificate}", f"tls-key-file {key}"]
            ports += [f"tls-ca-cert-file {authority.certificate}", "tls-replication yes"]
        machine.path(f"{folder}/redis.conf").write_text("\n".join([*ports, f"dir {folder}", *lines, ""]))
        if not (program := machine.path("/usr/local/bin/redis-server")).exists():
            shutil.copy(shutil.which("redis-server"), program)
        machine.start(unit, "redis-server", f"{folder}/redis.conf", *options)

    def end(self):
        if self.application is not None:
            self.application.kill()
            self.application.communicate()

    # -- the checks after each step

    def check_application(self):
        self.application.stdin.write("\n")
        self.application.stdin.flush()
        report = json.loads(self.application.stdout.readline())
        self.say(f"the application: {report}")
        assert report["works"] and not report["lost"], report
        assert not any(error.startswith(("Authentication", "NoPermission")) for error in report["errors"]), report
        return report

    def await_health(self):
        """Waits until health is right about these hosts, and the archive has all that was written."""

        def is_well():
            status = self.status(asked)
            has_hosts = sorted(_host_of(node) for node in status["nodes"]) == self.hosts
            is_archived = any((each["restorable_ts"] or 0) > since_us for each in status["archives"])
            if status["health"]["verdict"] != "healthy":
                raise OSError(status["health"]["reasons"])
            return has_hosts and is_archived

        asked, since_us = self.random.choice(self.hosts), time.time() * 1e6
        wait_for(is_well, "the cluster is healthy, and the archive is current", 2 * WAIT_SECONDS)

    def check(self):
        self.await_health()
        self.check_application()
        for file in self.own.path(OWN).glob("*.profile"):
            assert [host for host, _ in read_profile(file).addresses] == self.hosts
            self.ask(self.hosts[0], "AUTH", (login := read_profile(file)).user, login.password, profile=file.stem)
        for host in self.hosts if self.restarts_all else [self.random.choice(self.hosts)]:
            self.say(f"{host} is killed, and restarts")
            self.machines[host].kill("makoredis@node")
            other = next(each for each in self.hosts if each != host)
            wait_for(lambda other=other: self.status(other)["health"]["nodes_down"], "health names the dead node")
            self.machines[host].boot()
            self.await_health()
        self.check_application()

    # -- the procedures

    def take_over(self):
        """Runs the runbook. Returns the pause by the tool's account, and by the application's."""
        scripts = {name: self.own.path(f"/usr/local/bin/{name}").read_text() for name in ("makoredis", "makoctl")}
        write_package(self.own.path("makoredis-0.0.0-linux-x86_64.tar.gz"), **scripts)
        init, *rest = RUNBOOK.splitlines()
        tls = " --source-tls --source-cacert old-tls/ca.crt --source-cert old-tls/client.crt"
        tls = f"{tls} --source-key old-tls/client.key" * self.has_tls
        printed = self.run(init + tls + " --source-ca-key old-tls/ca.key" * self.has_tls)
        deploy, follow, replace, health = re.findall(r"(?m)^  (.*)", printed)
        assert [deploy, follow.replace(tls, ""), replace, health] == rest, printed
        self.run(deploy)
        self.check_application()
        self.say(f"$ {follow}")
        with self.spawn("sh", "-c", f"exec {follow}", stderr=subprocess.STDOUT) as tool:
            try:
                while "replicating" not in (line := tool.stdout.readline()):
                    assert line, "follow has ended"
                    self.say(line.strip())
                tool.send_signal(signal.SIGINT)
                self.say(said := tool.communicate(timeout=4 * WAIT_SECONDS)[0])
            finally:
                tool.kill()
        assert tool.returncode == 0, said
        pause = self.check_application()["longest_pause"]
        self.run(replace)
        assert all("redis-sentinel" not in self.machines[host].services for host in self.hosts)
        self.await_health()
        assert self.run(health).startswith("healthy")
        return float(re.search(r"paused for ([\d.]+) s", said)[1]), pause

    def change_a_password(self):
        """Changes that of the administrator, of a tool, or the nodes' secret. The application keeps its own."""
        name, new = self.random.choice(["admin", "backup", "masterauth"]), secrets.token_hex(32)
        if name == "masterauth":
            self.run(f"{CTL} each CONFIG SET masterauth {new}")
            files = [self.machines[host].path("/etc/makoredis/masterauth") for host in self.hosts]
            for file in (*files, *self.own.path("makoredis-cluster").glob("*/masterauth")):
                file.write_text(f"{new}\n")
        else:
            old = read_profile(file := self.own.path(f"{OWN}/{name}.profile"))
            self.ask(self.random.choice(self.hosts), "ACL", "SETUSER", old.user, "resetpass", f">{new}")
            file.write_text(file.read_text().replace(old.password, new))

    def replace_a_host(self):
        """Adds a host, and removes another one, which is running or lost."""
        old, is_lost = self.random.choice(self.hosts), self.random.randrange(2)
        (id,) = (node["id"] for node in self.status(old)["nodes"] if _host_of(node) == old)
        if is_lost:
            self.machines[old].kill("makoredis@node")
        self.run("makoredis init --add db4")
        self.run("makoredis-cluster/deploy.sh db4")
        if old == self.archiver:
            self.archiver = "db4"
            self.run("makoredis init --archiver db4")
            self.run(f"ssh -- {old} 'systemctl disable --now makoredis-archive'")
            shutil.move(self.machines[old].path("/var/lib/makoredis-archive"), self.machines["db4"].path("/var/lib"))
            self.run("makoredis-cluster/deploy.sh db4")
        self.run(f"makoredis init --remove {old}")
        self.run(f"{CTL} remove {id}")
        self.run(f"ssh -- {old} 'systemctl disable --now makoredis@node'")
        self.hosts = [host for host in HOSTS if host != old]

    def renew_certificates(self):
        self.run("makoredis init --renew")
        self.run(f"makoredis-cluster/deploy.sh {' '.join(self.hosts)}")

    def restart(self):
        self.run("makoredis restart")

    def add_a_shard(self):
        self.run(f"{CTL} add-shard")
        self.run(f"{CTL} rebalance")

    def restore(self):
        """Brings a deleted key back from the archive, beside the application's writes."""
        self.ask(self.hosts[0], "SET", "user:1", value := secrets.token_hex(4))
        time.sleep(0.5)
        moment = datetime.now(UTC).isoformat(timespec="milliseconds").replace("+00:00", "Z")
        time.sleep(0.5)
        self.ask(self.hosts[0], "DEL", "user:1")
        self.await_health()
        place = self.machines[self.archiver].path("/var/lib/makoredis-archive")
        tool = f"makoctl --profile {OWN}/import.profile"
        self.run(f"{tool} restore --match 'user:*' --at {moment} --key-file {OWN}/archive.key {place}")
        assert self.ask(self.hosts[0], "GET", "user:1") == value

    def go_back(self):
        tls = (
            " --redis-tls --redis-cacert old-tls/ca.crt --redis-cert old-tls/client.crt --redis-key old-tls/client.key"
        )
        tls += " --replica-cert old-tls/tool.crt --replica-key old-tls/tool.key"
        line = GO_BACK.strip()
        self.say(self.run(line.replace("db1", self.machines["db1"].address) + tls if self.has_tls else line))
        self.check_application()
        assert self.status(self.hosts[0])["health"]["verdict"] != "healthy"

    PROCEDURES = (change_a_password, replace_a_host, renew_certificates, restart, add_a_shard, restore)

    def live(self, procedures):
        try:
            self.begin()
            self.say("the takeover has paused writes for {} s, and the application for {} s".format(*self.take_over()))
            self.check()
            for procedure in self.order[:procedures]:
                self.say(f"== {procedure.__name__}")
                procedure(self)
                self.check()
            self.go_back()
        finally:
            self.end()
