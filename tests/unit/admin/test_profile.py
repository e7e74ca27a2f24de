"""Which addresses and which login the tools take from options, a profile and the environment."""

import pytest

from makoredis.admin.ctl import makoctl
from makoredis.admin.ctl.options import parse
from makoredis.admin.options.connection_options import addresses_of
from makoredis.admin.tools import follow
from makoredis.client.wire import Refused
from makoredis.copying.standby import promotion, switchover

VARIABLES = {"MAKOREDIS_ADDRESSES": "a:7000,b:7001", "MAKOREDIS_USER": "ann", "MAKOREDIS_PASSWORD": "hers"}


@pytest.fixture(params=["file", "variables"])
def profile(request, tmp_path, monkeypatch):
    for name in ("MAKOREDIS_PASSWORD", "MAKOREDIS_USER", "REDISCLI_AUTH"):
        monkeypatch.delenv(name, raising=False)
    path = tmp_path / "profile"
    path.write_text("# shop\n\n" + "".join(f"{name}='{value}'\r\n" for name, value in VARIABLES.items()))
    for name, value in ({"MAKOREDIS_PROFILE": str(path)} if request.param == "file" else VARIABLES).items():
        monkeypatch.setenv(name, value)
    return path


def logins(line):
    return [f"{each.user}:{each.password}@{each.place}" for each in addresses_of(parse([*line.split(), "status"]))]


@pytest.mark.parametrize(
    ("line", "expected"),
    [
        ("", "ann:hers@a:7000 ann:hers@b:7001"),
        ("--host B", "ann:hers@b:7001"),
        ("--host b,a -a other", "ann:other@b:7001 ann:other@a:7000"),
        ("--host a --user bob", "bob:@a:7000"),
        ("--host c", "default:@c:6380"),
        ("--host a,c", "default:@a:6380 default:@c:6380"),
        ("--host a --port 7001", "default:@a:7001"),
        ("--port 6379 --user ann", "ann:@127.0.0.1:6379"),
        ("--socket /run/redis.sock", "default:@/run/redis.sock"),
    ],
)
def test_the_password_goes_only_to_the_profiles_addresses_and_user(profile, line, expected):
    assert logins(line) == expected.split()


def test_a_named_profile_refuses_another_server(profile):
    with pytest.raises(Refused, match="does not list the server"):
        logins(f"--profile {profile} --host c")


def test_a_password_without_addresses_goes_to_any_host(monkeypatch):
    monkeypatch.setenv("MAKOREDIS_PASSWORD", "word")
    assert logins("--host c --user bob") == ["bob:word@c:6380"]


def test_no_source_gets_the_profiles_login(profile, monkeypatch):
    sources = []

    def stop_at(source):
        sources.append((source.user, source.password))
        raise Refused("enough")

    monkeypatch.setattr(follow.following, "is_meant", lambda source, target: stop_at(source))
    monkeypatch.setattr(switchover, "Switchover", lambda source, *rest: stop_at(source))
    monkeypatch.setattr(promotion, "run", lambda address, source, *rest, **more: stop_at(source))
    assert follow.main(["c:6379", "--host", "a"]) == 1
    assert makoctl.main(["--host", "a", "switchover", "--from", "c:6379"]) == 1
    assert makoctl.main(["--host", "a", "promote-standby"]) == 1
    assert sources == [("default", "")] * 3


@pytest.mark.parametrize(
    ("text", "error"),
    [
        ("MAKOREDIS_PASSWORD=secret", "needs MAKOREDIS_ADDRESSES"),
        ("MAKOREDIS_ADDRESSES=a:1\nsecret", ":2: expected NAME=value"),
        ("MAKOREDIS_ADDRESSES=a:1\nMAKOREDIS_PASWORD=secret", ":2: expected NAME=value"),
        ("MAKOREDIS_ADDRESSES=a", "not a list of host:port"),
        ("MAKOREDIS_ADDRESSES=redis://ann:secret@a:1", "not a list of host:port"),
        ("MAKOREDIS_ADDRESSES=a:1\nMAKOREDIS_TLS=perhaps", "neither yes nor no"),
        ("MAKOREDIS_ADDRESSES=a:1\nMAKOREDIS_CACERT=ca.crt", "FOLDER/ca.crt: No such file"),
    ],
)
def test_a_bad_profile_is_refused_without_showing_its_secret(tmp_path, text, error):
    (tmp_path / "profile").write_text(text)
    with pytest.raises(Refused) as raised:
        logins(f"--profile {tmp_path}/profile")
    shown = str(raised.value).replace(str(tmp_path), "FOLDER")
    assert error in shown and "secret" not in shown
