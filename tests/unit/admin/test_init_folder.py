"""`makoredis init`: what it writes, what it refuses, and what it leaves alone."""

import json
import re
import shutil
import subprocess
from datetime import timedelta
from pathlib import Path

import pytest

from makoredis.admin.init import authority, contents
from makoredis.admin.init.folder import Folder
from makoredis.admin.init.plan import Ports
from makoredis.client.profile import read_profile
from makoredis.command_line import main
from tests.cluster.security.test_least_rights import RULES

FOLDER = Path("makoredis-cluster")


def init(line):
    return main(["init", *line.split()])


def snapshot():
    return {str(path.relative_to(FOLDER)): path.read_bytes() for path in FOLDER.rglob("*") if path.is_file()}


def changed_by(line):
    """Returns the existing files that a command changes."""
    before = snapshot()
    assert init(line) == 0
    after = snapshot()
    return {name for name in before if before[name] != after.get(name)}


@pytest.fixture(autouse=True)
def folder(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    assert init("--hosts a,10.0.0.2,[fd00::3] --archiver vault --archive /mnt/archive") == 0


def test_only_the_owner_reads_the_secrets_and_no_host_gets_more_than_it_needs():
    public = {path.name for path in FOLDER.rglob("*") if path.stat().st_mode & 0o077}
    assert public <= {"ca.crt", "prometheus.yml", "alerts.yml", "targets.json"} and not FOLDER.stat().st_mode & 0o077
    files = snapshot()
    passwords = {path.stem: read_profile(path).password.encode() for path in FOLDER.glob("operator/*.profile")}
    assert len({*passwords.values()}) == len(contents.RIGHTS) + 1
    key = files["operator/authority.pem"].partition(b"PRIVATE KEY")[2]
    on_hosts = {
        (name.partition("/")[0], user)
        for name, text in files.items()
        for user, secret in (*passwords.items(), ("authority", key))
        if secret in text and not name.startswith("operator/")
    }
    assert on_hosts == {("vault", "archive")}
    assert b"ReadWritePaths=/mnt/archive" in files["vault/place.conf"] and "vault/node.pem" not in files


@pytest.mark.parametrize("host", ["a", "10.0.0.2", "fd00::3"])
def test_a_hosts_configuration_is_valid(host):
    file = FOLDER / host / "makoredis.yml"
    file.write_text(file.read_text().replace(contents.ETC, str(file.parent.absolute())))
    options = (FOLDER / host / "makoredis.env").read_text().removeprefix("OPTIONS=").split()
    assert main(["--config", str(file), "--node", "node", *options, "--check-config"]) == 0


def test_the_tools_have_the_rights_of_the_manual():
    for user, rules in contents.RIGHTS.items():
        if user != "app":
            assert sorted(rules.split()) == sorted(RULES[{"standby-source": "archive"}.get(user, user)]), user
    assert f"`{contents.RIGHTS['app']}`" in (Path(__file__).parents[3] / "docs/security.md").read_text("utf-8")


@pytest.mark.skipif(not shutil.which("promtool"), reason="needs promtool")
def test_prometheus_accepts_its_files():
    done = subprocess.run(["promtool", "check", "config", FOLDER / "operator/prometheus.yml"], capture_output=True)
    assert done.returncode == 0 and b"1 rule files found" in done.stdout and b"WARNING" not in done.stdout


def test_a_change_replaces_only_certificates_and_lists_of_hosts():
    (FOLDER / "a/makoredis.yml").write_text("# edited")
    lists = {name for name in snapshot() if re.fullmatch(r".*\.(profile|json|env)", name)}
    certificates = {f"{host}/node.pem" for host in ("a", "10.0.0.2", "fd00::3")}
    admin = read_profile(FOLDER / "operator/admin.profile")
    assert changed_by("--renew") == certificates
    assert changed_by("--add d --zones z") == lists
    gone = ("a/makoredis@.service", "a/awaited")
    assert changed_by("--remove a") == lists - {"a/makoredis.env"} | {"d/makoredis.env", *gone}
    assert json.loads(snapshot()["operator/targets.json"])[0]["targets"] == [
        "10.0.0.2:9380",
        "[fd00::3]:9380",
        "d:9380",
    ]
    now = read_profile(FOLDER / "operator/admin.profile")
    assert now.password == admin.password and now.addresses == (*admin.addresses[1:], ("d", 6380))
    assert changed_by("--archiver d") == {"vault/makoredis-archive.service", "operator/cluster.json", "d/node.pem"}
    assert "operator/authority.pem" in changed_by("--replace-authority")
    assert "operator/authority.pem" not in changed_by("--replace-authority"), "a repetition keeps the old one trusted"


def test_the_operators_own_addresses_stay():
    for name in ("standby", "app"):
        (FOLDER / f"operator/{name}.profile").write_text("MAKOREDIS_ADDRESSES=elsewhere:6380\n")
    for line in ("--renew", "--replace-authority"):
        assert not any(name.endswith(".profile") for name in changed_by(line))
    assert "operator/standby.profile" not in changed_by("--add d")


@pytest.mark.parametrize("form", ["={}", '="{}"', " = {}"])
def test_a_list_of_hosts_is_replaced_whole(form):
    file = FOLDER / "operator/app.profile"
    file.write_text(f"MAKOREDIS_ADDRESSES{form.format('a:6380, gone:6380')}\nMAKOREDIS_USER=app\n")
    assert init("--add d") == 0
    profile = read_profile(file)
    assert [host for host, _ in profile.addresses] == ["a", "10.0.0.2", "fd00::3", "d"] and profile.user == "app"


def test_an_authority_that_ends_soon_renews_nothing(monkeypatch, capsys):
    monkeypatch.setattr(authority, "AUTHORITY_LIFE", timedelta(days=100))
    assert init("old --hosts a,b,c") == 0 and init("old --renew") == 1
    assert "--replace-authority" in capsys.readouterr().err


@pytest.mark.parametrize(
    ("line", "error"),
    [
        ("--hosts x,y,z", "nothing is overwritten"),
        ("--add a", "has a node already"),
        ("--remove a", "first add another one"),
        ("--remove x", "not one of the hosts"),
        ("elsewhere --renew", "no folder of `makoredis init`"),
        ("", "name the hosts"),
        ("new --hosts x,y", "needs 3 hosts"),
        ("new --hosts x,y,X", "x is named twice"),
        ("new --hosts x,y,", "not a host's name"),
        ("new --hosts x,y,..", "not a host's name"),
        ("new --hosts x,y,-oProxyCommand", "not a host's name"),
        ("new --hosts x,y,10.0.0.256", "not a host's name"),
        ("new --hosts x,y,0.0.0.0", "not a host's name"),
        ("new --hosts x,y,z:6380", "a host alone"),
        ("new --hosts x,y,localhost", "makoredis demo"),
        ("new --hosts x,y,operator", "is taken"),
        ("new --hosts x,y,z --zones one,two", "one zone for each host"),
        ("new --hosts x,y,z --maxmemory 4", "too small"),
        ("new --hosts x,y,z --archive relative", "absolute path"),
        ("new --hosts x,y,z --archive /home/ann/archive", "hides"),
        ("--renew --maxmemory 2gb", "go with --hosts"),
        ("--add x --port 6379", "go with --hosts"),
        ("new --hosts x,y,z --port 6380", "6380 has two purposes"),
        ("new --hosts x,y,z --sentinel-port 5000", "pass --port too"),
        ("new --hosts x,y,z --master-name m", "goes with --from"),
        ("--replace-sentinels", "knows no Sentinels"),
        ("--replace-sentinels makoredis-cluster", "not a Sentinel's unit"),
        ("--close-plain-ports", "only TLS already"),
    ],
)
def test_a_refusal_changes_nothing(line, error, capsys):
    before = snapshot()
    try:
        status = init(line)
    except SystemExit as exit:
        status = exit.code
    assert status and error in capsys.readouterr().err
    assert snapshot() == before and [*Path().iterdir()] == [FOLDER]


@pytest.mark.parametrize(
    ("start", "end"), [(b"\xef\xbb\xbf", b"\n"), (b"  ", b"\n"), (b"", b"\r\n"), (b"", b"\r"), (b"\t", b"\r")]
)
def test_an_edited_list_of_hosts_is_updated_or_named(start, end, capsys):
    names = ("operator/app.profile", "vault/archive.env", "a/makoredis.env")
    for name in names:
        (FOLDER / name).write_bytes(start + (FOLDER / name).read_bytes().replace(b"\n", end))
    (FOLDER / "operator/status.profile").write_text("# emptied\n")
    before = snapshot()
    assert init("--add b") == 0
    for name in names:
        assert snapshot()[name] == re.sub(rb"](:6380|:26379)", rb"]\1,b\1", before[name]) != before[name]
    assert re.findall(r"no list of hosts in (\S+);", capsys.readouterr().out) == [f"{FOLDER}/operator/status.profile"]


def test_a_later_host_gets_no_users():
    assert init("--add b") == 0
    assert {name for name, text in snapshot().items() if b"user export" in text} == {
        f"{host}/users.acl" for host in ("a", "10.0.0.2", "fd00::3")
    }


@pytest.mark.parametrize(("line", "host"), [("--archiver a", "a"), ("--add vault", "vault")])
def test_a_host_that_gets_a_unit_gets_the_scripts_that_know_it(line, host):
    before, scripts = snapshot(), ("deploy.sh", f"{host}/install.sh")
    for name in scripts:
        (FOLDER / name).write_text("# of an earlier release")
    assert init(line) == 0
    assert [snapshot()[name] for name in scripts] == [before[name] for name in scripts]


def test_a_removed_host_is_not_awaited():
    assert init("--add b") == 0 and init("--remove a") == 0
    assert {file.parent.name for file in FOLDER.glob("*/awaited")} == {"10.0.0.2", "fd00::3"}


def test_a_host_that_returns_has_the_ports_of_the_others():
    assert [init(f"plain {line}") for line in ("--hosts a,b,c,d --port 6379", "--remove a")] == [0, 0]
    Folder(Path("plain")).set_ports(Ports())
    assert init("plain --add a") == 0
    assert contents.changing_ports(Ports()) in Path("plain/a/makoredis.yml").read_text()
