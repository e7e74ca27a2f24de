"""`makoredis init --from` reads a real Redis. tests/cluster/deployment/test_life.py installs and uses the result."""

import json
import ssl
import subprocess
from pathlib import Path

import pytest
import yaml

from makoredis.admin.init import authority, contents, source
from makoredis.client.profile import read_profile
from makoredis.command_line import main
from tests.certificates import Authority
from tests.sentinels import Deployment, asker

pytestmark = pytest.mark.redis
OWN = Path("makoredis-cluster/operator")


@pytest.fixture(scope="module")
def old(tmp_path_factory):
    with Deployment(tmp_path_factory.mktemp("old"), sentinels=1, password="old") as old:
        master = old.client(old.master)
        master.config_set("maxmemory", "100mb", "maxmemory-policy", "allkeys-lru", "notify-keyspace-events", "Ex")
        master.execute_command("ACL SETUSER", "app", "on", ">shop", "~*", "+@all")
        yield old


@pytest.fixture(autouse=True)
def beside_host_a(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setenv("REDISCLI_AUTH", "old")
    monkeypatch.setattr(source, "addresses_of", lambda host: ["127.0.0.1"] * (host == "a"))


def init(port, more="", hosts="a,b,c"):
    return main(["init", "--hosts", hosts, "--from", f"127.0.0.1:{port}", *more.split()])


def parameters_of(host):
    file = OWN.parent / host / "makoredis.yml"
    file.write_text(file.read_text().replace(contents.ETC, str(file.parent.absolute())))
    assert main(["--config", str(file), "--node", "node", "--join", "a:1", "--check-config"]) == 0
    return yaml.safe_load(file.read_text())["parameters"]


def test_the_first_hosts_and_a_later_one_serve_the_old_clients_beside_the_old_ports(old, capsys):
    assert init(old.sentinels[0]) == 0 and "makoredis init --replace-sentinels\n" in capsys.readouterr().out
    assert main(["init", "--add", "d"]) == 0
    first = parameters_of("a")
    for host in "ad":
        found = first if host == "a" else parameters_of(host)
        assert (found["port"], found["sentinel-port"]) == (first["port"], first["sentinel-port"])
        assert (found["maxmemory"], found["maxmemory-policy"]) == (100 << 20, "allkeys-lru")
        assert (found["notify-keyspace-events"], found["shows-cluster"]) == ("xE", "except-info")
    assert len({0, first["port"], first["sentinel-port"], old.master, *old.replicas, *old.sentinels}) == 6
    users = [read_profile(OWN / f"{role}.profile").user for role in ("admin", "app", "backup")]
    assert users == ["makoredis-admin", "makoredis-app", "backup"]
    lines = "MAKOREDIS_SENTINELS=a:26379,b:26379,c:26379,d:26379\nMAKOREDIS_MASTER_NAME=m\n"
    assert (OWN / "app.profile").read_text().endswith(lines)


def test_other_hosts_get_the_old_ports_themselves(old, capsys):
    assert init(old.sentinels[0], hosts="x,y,z") == 0
    assert f"point their names, or their clients, to x:{old.sentinels[0]}," in capsys.readouterr().out
    assert json.loads((OWN / "cluster.json").read_text())["ports"]["port"] == old.master


@pytest.mark.parametrize(
    ("bind", "mode", "is_open"),
    [("* -::*", "no", True), ("", "no", True), ("* -::*", "yes", False), ("10.0.0.5 -::1", "no", False)],
)
def test_only_a_redis_that_admits_everybody_gives_an_open_cluster(bind, mode, is_open):
    assert source._admits_everybody({"bind": bind, "protected-mode": mode}) == is_open
    assert not source._admits_everybody({"protected-mode": mode}), "it hides its addresses"


def test_a_redis_without_a_password_or_sentinels_keeps_the_limits_of_its_default_user(tmp_path, monkeypatch, capsys):
    monkeypatch.delenv("REDISCLI_AUTH")
    with Deployment(tmp_path, replicas=0, sentinels=0) as alone:
        alone.client(alone.master).execute_command("ACL SETUSER", "default", "-flushall")
        assert init(alone.master) == 1 and not OWN.parent.exists(), "only its own machine is known to reach it"
        assert "open to the network" in capsys.readouterr().err
        alone.client(alone.master).config_set("protected-mode", "no")
        assert init(alone.master) == 1, "it listens at one address"
        monkeypatch.setattr(source, "_admits_everybody", lambda parameters: True)
        assert init(alone.master) == 0
    output = capsys.readouterr().out
    assert "--cut-over" in output and "has no password" in output and "requirepass" not in parameters_of("a")
    line = (OWN.parent / "a/users.acl").read_text().splitlines()[-1]
    assert line.startswith("user default on nopass") and line.endswith("+@all -flushall")


@pytest.mark.parametrize(
    ("server", "more", "password", "error"),
    [
        ("sentinel", "--master-name other", "old", "with --master-name: m"),
        ("sentinel", "--port {master}", "old", "choose another --port"),
        ("sentinel", "--sentinel-port {sentinel}", "old", "choose another --sentinel-port"),
        ("sentinel", "", "wrong", "REDISCLI_AUTH"),
        ("sentinel", "", "", "REDISCLI_AUTH"),
        ("master", "", "old", "name one of them with --from"),
        ("master", "--master-name m", "old", "needs a Sentinel"),
        ("replica", "", "old", "is a replica"),
    ],
)
def test_a_refusal_writes_nothing(old, server, more, password, error, monkeypatch, capsys):
    ports = {"sentinel": old.sentinels[0], "master": old.master, "replica": old.replicas[0]}
    monkeypatch.setenv("REDISCLI_AUTH", password)
    assert init(ports[server], more.format(**ports)) == 1
    assert error in capsys.readouterr().err and not [*Path().iterdir()]


def test_sentinels_that_watch_another_master_are_not_stopped(old, capsys):
    ask = asker(old.sentinels[0])
    ask("SENTINEL", "MONITOR", "second", "127.0.0.1", old.replicas[0], 2)
    try:
        assert init(old.sentinels[0]) == 1 and init(old.sentinels[0], "--master-name m") == 0
    finally:
        ask("SENTINEL", "REMOVE", "second")
    assert main(["init", "--replace-sentinels"]) == 1
    output = capsys.readouterr()
    assert "also watch second" in output.err and "--replace-sentinels" not in output.out


def test_the_old_authority_vouches_for_the_hosts_only_with_its_own_key(tmp_path):
    theirs, other = Authority(tmp_path / "theirs"), Authority(tmp_path / "other")
    certificate = theirs.certificate.read_bytes()
    with pytest.raises(ValueError, match="none of the certificates"):
        authority.after_foreign(certificate, (other.folder / "ca.key").read_bytes())
    for key, status in (((theirs.folder / "ca.key").read_bytes(), 0), (None, 2)):
        new = authority.decode(authority.after_foreign(certificate, key).encoded())
        assert new.trusts_foreign() and certificate in new.trusted()
        Path("node.pem").write_bytes(new.issue("a", "10.0.0.1"))
        ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER).load_cert_chain("node.pem")
        verify = ["openssl", "verify", "-x509_strict", "-verify_ip", "10.0.0.1", "-CAfile", theirs.certificate]
        assert subprocess.run([*verify, "-untrusted", "node.pem", "node.pem"]).returncode == status
