"""The tools' client resends only what its caller calls repeatable, and tries each member."""

from contextlib import closing
from unittest.mock import Mock

import pytest

from makoredis.client import cluster
from makoredis.client.cluster import AllRefused, ClusterClient, retried
from makoredis.client.wire import Address, Refused

MEMBERS = [Address("127.0.0.1", port, "default", "") for port in (1, 2, 3)]


@pytest.fixture
def client(monkeypatch):
    wires = []
    monkeypatch.setattr(cluster, "Wire", lambda address, seconds: Mock(port=address.port))
    monkeypatch.setattr(cluster, "member_addresses", lambda address, greet: MEMBERS)
    with closing(ClusterClient(MEMBERS[0], greet=wires.append)) as found:
        yield found
    assert wires and all(wire.close.called for wire in wires)


def ports(work):
    return [call.args[0].port for call in work.call_args_list]


def test_a_single_attempt_is_not_resent_and_its_connection_is_not_used_again(client):
    client.find_members()
    first, work = client.wire(), Mock(side_effect=Refused("connection lost"))
    with pytest.raises(Refused):
        client.once(work)
    assert ports(work) == [1] and client.wire() is not first


def test_repeatable_work_stays_with_the_member_that_responds(client):
    client.find_members()
    client.wire()
    work = Mock(side_effect=[Refused("connection lost"), Refused("TRYAGAIN"), "first", "second"])
    assert [client.repeatable(work), client.repeatable(work)] == ["first", "second"]
    assert ports(work) == [1, 1, 2, 2]


def test_a_refusal_is_reported_before_failures_that_may_pass(client):
    work = Mock(side_effect=map(Refused, ["connection lost", "NOPERM no", "TRYAGAIN"]))
    with pytest.raises(AllRefused, match="NOPERM no"):
        client.repeatable(work, finds_members=True)
    assert ports(work) == [1, 2, 3]


@pytest.mark.parametrize(("seconds", "last", "reasons"), [(0, "TRYAGAIN", []), (60, "ERR", ["TRYAGAIN"])])
def test_retries_end_with_the_time_or_with_an_error_that_stays(seconds, last, reasons):
    attempt, seen = Mock(side_effect=map(Refused, ["TRYAGAIN", "ERR"])), []
    with pytest.raises(Refused, match=last):
        retried(attempt, seconds, lambda error: str(error) == "TRYAGAIN", seen.append)
    assert seen == reasons
