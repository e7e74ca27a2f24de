"""The reported version is the newest whose commands exist. It changes no format."""

import pytest
from redis.cache import CacheConfig


@pytest.mark.parametrize(("parameters", "version"), [({}, "8.8.0"), ({"redis-version": "7.2.4"}, "7.2.4")])
def test_the_version_changes_no_dump(new_server, parameters, version):
    client = new_server(parameters=parameters).start().client(protocol=3)
    assert client.info()["redis_version"] == client.execute_command("HELLO")[b"version"].decode() == version
    assert client.eval("return redis.REDIS_VERSION", 0).decode() == version
    assert client.set("key", 1) and client.dump("key")[-10:-8] == (10).to_bytes(2, "little")


def test_the_cache_of_redis_py_needs_no_setting(makoredis_server):
    client = makoredis_server.client(protocol=3, cache_config=CacheConfig())
    assert client.set("key", 1) and client.get("key") == client.get("key") == b"1" and client.get_cache().size == 1
