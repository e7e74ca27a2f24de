"""From three installed hosts to a secure cluster by the commands of production.md, and on through its life."""

import json
import re
import shlex
import shutil
import socket
import time

import pytest

from tests.cluster.deployment.machines import UID, running_machines
from tests.cluster.namespaces import Unavailable, ip
from tests.cluster.processes import ROOT, WAIT_SECONDS, wait_for

FOLDER = "makoredis-cluster"
APPLICATION = """
import sys, redis
profile = dict(line.strip().split("=", 1) for line in open("makoredis-cluster/operator/app.profile"))
tls = {"ssl": True, "ssl_ca_certs": sys.argv[1], "ssl_check_hostname": True, "socket_timeout": 30}
places = [place.split(":") for place in profile["MAKOREDIS_SENTINELS"].split(",")]
sentinel = redis.Sentinel([(host, int(port)) for host, port in places], sentinel_kwargs=tls)
login = {"username": profile["MAKOREDIS_USER"], "password": profile["MAKOREDIS_PASSWORD"]}
client = sentinel.master_for(profile["MAKOREDIS_MASTER_NAME"], **login, **tls)
print(client.incr("orders"))
"""


@pytest.fixture
def machines(tmp_path):
    try:
        with running_machines(tmp_path, "abcd") as made:
            yield made
    except Unavailable as reason:
        pytest.skip(f"no machines: {reason}")


class Operator:
    def __init__(self, machines):
        self.machines, self.own = machines, machines["operator"]

    def run(self, line, status=0):
        done = self.own.run(*shlex.split(line))
        assert status in (None, done.returncode), f"{line}\n{done.stdout}{done.stderr}"
        return done.stdout + done.stderr

    def deploy(self, hosts):
        self.run(f"{FOLDER}/deploy.sh {' '.join(hosts)}")

    def ctl(self, line, user="admin", status=0):
        done = self.own.run("makoctl", "--profile", f"{FOLDER}/operator/{user}.profile", "--json", *line.split())
        assert status in (None, done.returncode), f"{line}\n{done.stdout}{done.stderr}"
        return json.loads(done.stdout)

    def await_health(self, hosts):
        """Waits until the nodes are on these hosts, and the archive has all that was written. Returns the status."""

        def status():
            time.sleep(1)
            found = self.ctl("status", "status", None)
            is_healthy = found.get("health", {}).get("verdict") == "healthy"
            if is_healthy and sorted(node["client_address"][0] for node in found["nodes"]) == [*hosts]:
                return any(each["restorable_ts"] > since_us for each in found["archives"]) and found
            print(found.get("health") or found)
            return False

        since_us = time.time() * 1e6
        return wait_for(status, "the cluster is healthy, and the archive is current", 2 * WAIT_SECONDS)

    def order(self, authority=f"{FOLDER}/operator/ca.crt"):
        """Returns what an application prints that finds its master by Sentinel, and checks host names."""
        done = self.own.run("python", "-c", APPLICATION, authority)
        return done.stdout.strip() or done.stderr


def test_five_commands_make_a_cluster_that_outlives_a_host_and_its_authority(machines):
    _use_only_ipv6(machines)
    operator, page = Operator(machines), (ROOT / "docs/production.md").read_text("utf-8")
    (recipe,) = re.findall(r"```\n(makoredis init --hosts .*?)```", page, re.DOTALL)
    recipe = re.sub(r" --package \S+", "", recipe)  # these hosts have makoredis; test_restart_command.py has bare ones
    *steps, check = re.sub(r"db([123])", lambda match: "abc"[int(match[1]) - 1], recipe).splitlines()
    assert len(steps) < 5
    for line in steps:
        operator.run(line)
    assert operator.ctl("status", "status")["archives"], "deploy.sh has waited for the nodes and the archive"
    status = operator.await_health("abc")
    assert operator.run(check).startswith("healthy") and operator.order() == "1"
    _check_the_list(operator, status)

    # The host of the leader dies, which is also the archiver's and the profiles' first address.
    ids = {node["client_address"][0]: node["id"] for node in status["nodes"]}
    operator.ctl(f"transfer {ids['a']} --shard all")
    machines["a"].kill()
    machines["c"].kill("makoredis-archive")
    machines["c"].boot()
    operator.run("makoredis init --add d")
    operator.deploy("d")
    assert len(operator.ctl("status")["nodes"]) == 4
    operator.run("makoredis init --remove a")
    operator.ctl(f"remove {ids['a']}")
    operator.await_health("bcd")
    assert operator.order() == "2"

    # The authority is replaced host by host. A node that restarts in between needs new connections to all.
    shutil.copy(operator.own.path(f"{FOLDER}/operator/ca.crt"), operator.own.path("old.crt"))
    operator.run("makoredis init --replace-authority")
    operator.deploy("b")
    assert "c shows no certificate of the new authority" in operator.run("makoredis init --retire-authority", 1)
    machines["b"].kill()
    machines["b"].boot()
    operator.await_health("bcd")
    operator.deploy("cd")
    assert operator.order("old.crt") == "3"
    operator.run("makoredis init --retire-authority")
    operator.deploy("bcd")
    machines["d"].kill()  # it is reinstalled under its old name
    for folder in ("/etc/makoredis", "/etc/default", "/var/lib/makoredis"):
        shutil.rmtree(machines["d"].path(folder))
    machines["d"].path("/etc/enabled/makoredis@node").unlink()
    operator.deploy("d")
    assert "certificate verify failed" in operator.order("old.crt")
    operator.await_health("bcd")
    assert operator.order() == "4"
    assert _slowlog(machines["b"]), "no deployment has undone CONFIG REWRITE"

    # The archive restores with the operator's key.
    operator.await_health("bcd")
    place, key = machines["c"].path("/var/lib/makoredis-archive"), f"{FOLDER}/operator/archive.key"
    operator.ctl(f"restore --replace --match orders --at latest --key-file {key} {place}", "import")
    assert operator.order() == "5"

    operator.run("makoredis init other --hosts b,c,d")
    assert "belongs to another cluster" in operator.run("other/deploy.sh b", 1)


def test_an_installation_that_could_not_work_is_refused(machines):
    operator, (a, b, c, d) = Operator(machines), (machines[host] for host in "abcd")
    operator.run("makoredis init --hosts a,b,c --archiver d --archive /var/lib/volume")

    a.path("/etc/systemd/system/makoredis@.service").write_text("# an earlier unit, which would not pass --join")
    b.path("/etc/default").mkdir()
    b.path("/etc/default/makoredis").write_text("OPTIONS=--join elsewhere:6380\n")
    c.path("/etc/makoredis").mkdir()  # an installation was killed
    d.path("/var/lib/volume").mkdir()
    output = operator.run(f"{FOLDER}/deploy.sh a b c d", 1)
    assert "makoredis@.service is from another installation" in output and "default/makoredis is from another" in output
    assert "chown makoredis-archive /var/lib/volume" in output
    assert [each.name for each in (a, b, c, d) if any(each.path("/etc/enabled").iterdir())] == ["c"]

    assert d.run("chown", "makoredis-archive", "/var/lib/volume").returncode == 0
    assert "waits until the other first hosts" in operator.run(f"{FOLDER}/deploy.sh d")
    assert d.path("/etc/enabled/makoredis-archive").exists()

    # A removed node would join again if it were started.
    assert c.run("systemctl", "disable", "--now", "makoredis@node").returncode == 0
    for change in ("--add e", "--remove c", "--archiver c"):
        operator.run(f"makoredis init {change}")
    operator.run(f"{FOLDER}/deploy.sh c")
    assert [each.name for each in c.path("/etc/enabled").iterdir()] == ["makoredis-archive"]


def test_a_failed_first_start_fails_the_deployment_and_plain_ports_close_for_good(machines):
    operator, b = Operator(machines), machines["b"]
    ports = "--tls-port 7000 --sentinel-tls-port 7001 --peer-port 7002 --port 7003 --sentinel-port 7004"
    operator.run(f"makoredis init --hosts a,b,c {ports}")
    listen = "import signal, socket; held = socket.create_server(('', 7001)); print(1, flush=True); signal.pause()"
    b.start("other", "python", "-c", listen)
    wait_for(b.path("other.log").read_text, "another program has the port")
    operator.own.path(f"{FOLDER}/c/archive.key").write_text("")
    output = operator.run(f"{FOLDER}/deploy.sh a b c", 1)
    assert "makoredis@node on b has failed" in output and "port 7001: Address already in use" in output

    b.kill("other")
    assert "makoredis-archive on c has failed" in operator.run(f"{FOLDER}/deploy.sh b c", 1)
    shutil.copy(operator.own.path(f"{FOLDER}/operator/archive.key"), machines["c"].path("/etc/makoredis-archive"))
    operator.deploy("c")
    assert len(operator.await_health("abc")["nodes"]) == 3

    with b.network.inside(), socket.create_connection((b.address, 7003)):
        assert "are connected without TLS" in operator.run("makoredis init --close-plain-ports", 1)
    operator.run("makoredis init --close-plain-ports")
    b.kill("makoredis@node")
    operator.run("makoredis init --add d")
    operator.deploy("bd")
    operator.await_health("abcd")
    closed = {"port": "0", "sentinel-port": "0"}
    assert [*operator.ctl("each CONFIG GET port sentinel-port")["answers"].values()] == [closed] * 4
    assert "  port: 0\n  sentinel-port: 0\n" in operator.own.path(f"{FOLDER}/a/makoredis.yml").read_text()
    assert operator.order() == "1"

    # The moments that an earlier archiver has left do not count for one that runs for a while, and archives nothing.
    machines["c"].kill("makoredis-archive")
    unit = machines["c"].path("/etc/systemd/system/makoredis-archive.service")
    unit.write_text(re.sub(r"(?m)^ExecStart=.*", "ExecStart=/bin/sleep 5", unit.read_text()))
    assert "makoredis-archive on c has failed" in operator.run(f"{FOLDER}/deploy.sh c", 1)


def _use_only_ipv6(machines):
    """Gives the hosts' names no other address."""
    addresses = {name: f"fd00::{number}" for number, name in enumerate(machines, 1)}
    for name, machine in machines.items():
        device = "bridge" if name == "operator" else "eth0"
        ip("-n", machine.namespace, "address", "add", f"{addresses[name]}/64", "dev", device, "nodad")
        machine.path("/etc/hosts").write_text("".join(f"{address} {host}\n" for host, address in addresses.items()))


def _slowlog(machine):
    return "slowlog-max-len: '256'" in machine.path("/etc/makoredis/makoredis.yml").read_text()


def _check_the_list(operator, status):
    """Checks what a program can of production.md's checklist."""
    assert sorted(node["zone"] for node in status["nodes"]) == ["a", "b", "c"]
    wanted = {"durability": "sync", "maxmemory": str(1500 << 20), "maxmemory-clients": "15%", "tls-cluster": "yes"}
    wanted |= {"port": "0", "sentinel-port": "0"}
    assert [*operator.ctl(f"each CONFIG GET {' '.join(wanted)}")["answers"].values()] == [wanted] * 3
    assert "NOAUTH" in operator.run(f"makoctl --host a --tls --cacert {FOLDER}/operator/ca.crt status", 1)
    assert "NOPERM" in operator.ctl("drain 1", "status", 1)["error"]
    operator.ctl("each CONFIG SET slowlog-max-len 256")
    operator.ctl("each CONFIG REWRITE")
    operator.ctl("each ACL SAVE")
    for machine in (operator.machines[host] for host in "abc"):
        public = {file.name for file in machine.path("/etc/makoredis").iterdir() if file.stat().st_mode & 0o077}
        assert public == {"ca.crt", "origin"} and _slowlog(machine)
        # Under fs.protected_regular, root cannot write another user's file in a sticky folder that others may write.
        assert machine.path("/etc/makoredis").stat().st_mode & 0o1022 == 0
        assert machine.path("/etc/default/makoredis").stat().st_uid == 0
        assert machine.path("/var/lib/makoredis/data").stat().st_uid == UID
    assert operator.machines["c"].path("/var/lib/makoredis-archive").stat().st_uid not in (0, UID)
    (group,) = json.loads(operator.own.path(f"{FOLDER}/operator/targets.json").read_text())
    scrape = "import sys, urllib.request as u; [print(u.urlopen(f'http://{t}/metrics').read()) for t in sys.argv[1:]]"
    assert operator.own.run("python", "-c", scrape, *group["targets"]).stdout.count('verdict="healthy"} 1') == 3
