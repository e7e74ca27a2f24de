"""Archives in buckets whose servers have rules of their own."""

import json
import os
from datetime import UTC, datetime, timedelta

import pytest

from makoredis.copying.archive.archive import Archive, open_store
from makoredis.copying.archive.format import Manifest
from makoredis.copying.archive.stores import Conflict, Unavailable
from tests.cluster.archiving import Archiver, ctl
from tests.cluster.processes import Cluster, wait_for
from tests.small_s3 import SmallS3

PLACE = "s3://backups/prod"


def renew(path, token):
    path.with_suffix(".new").write_text(
        f"[default]\naws_access_key_id = id\naws_secret_access_key = secret\naws_session_token = {token}\n"
    )
    path.with_suffix(".new").replace(path)


@pytest.fixture
def bucket(tmp_path, monkeypatch, shared_s3_models):
    """boto3 gets this endpoint and this credentials file, and looks for no others."""
    for name in [name for name in os.environ if name.startswith("AWS_")]:
        monkeypatch.delenv(name)
    renew(tmp_path / "credentials", "first")
    with SmallS3() as server:
        monkeypatch.setenv("AWS_ENDPOINT_URL", f"http://127.0.0.1:{server.port}")
        monkeypatch.setenv("AWS_SHARED_CREDENTIALS_FILE", str(tmp_path / "credentials"))
        monkeypatch.setenv("AWS_CONFIG_FILE", os.devnull)
        monkeypatch.setenv("BOTO_CONFIG", os.devnull)
        monkeypatch.setenv("AWS_DEFAULT_REGION", "us-east-1")
        monkeypatch.setenv("AWS_EC2_METADATA_DISABLED", "true")
        monkeypatch.setenv("no_proxy", "127.0.0.1")
        yield server


@pytest.fixture(scope="module")
def node(tmp_path_factory):
    with Cluster(tmp_path_factory.mktemp("node"), 1, disk_ballast_bytes=0).start() as cluster:
        yield cluster[1]


@pytest.mark.parametrize("conditions", ["enforced", "unquoted"])
def test_a_second_writer_is_noticed_and_damage_is_not_taken_for_one(bucket, conditions):
    bucket.conditions = conditions
    first, second = (Archive(open_store(PLACE), None, 0) for _ in range(2))
    first.store.probe()
    second.store.probe()
    assert not bucket.objects
    manifest = first.commit(Manifest("id", "history"))
    bucket.objects["prod/manifest"] = b""
    manifest = first.commit(manifest)
    assert second.manifest() == manifest and not second.damage
    second.commit(manifest)
    with pytest.raises(Conflict):
        first.commit(manifest)


@pytest.mark.parametrize("conditions", ["ignored", "only If-None-Match", "not implemented"])
def test_a_server_without_conditional_writes_is_refused(bucket, node, conditions):
    bucket.conditions = conditions
    assert "does not enforce conditional writes" in ctl("-p", node.port, "archive", PLACE, status=1)["error"]
    assert not bucket.objects


def test_a_bucket_without_content_md5_and_with_one_write_a_second_per_key(tmp_path, bucket, node):
    bucket.takes_md5, bucket.written_at = False, {}
    with Archiver(tmp_path, PLACE).start(node) as archiver, node.client() as client:
        client.set("paced", 1)
        archiver.wait()
        assert archiver.stop() == 0
        assert "warning" not in archiver.output()
        assert not [name for name in bucket.objects if "probe" in name]
        assert archiver.restore(node, "latest")["keys"] == client.delete("paced") == 1
        assert client.execute_command("MAKO", "ARCHIVE", "FORGET", PLACE) == 1


def test_no_failure_of_a_source_of_credentials_ends_the_archiver(tmp_path, bucket, node):
    """The process's credentials expire within boto3's margin, so it runs for every request."""

    def credentials(**changes):
        expiry = (datetime.now(UTC) + timedelta(minutes=5)).isoformat()
        fields = {"Version": 1, "AccessKeyId": "id", "SecretAccessKey": "secret", "SessionToken": "first"}
        return f"echo '{json.dumps(fields | {'Expiration': expiry} | changes)}'"

    def use(script):
        (tmp_path / "next").write_text(script)
        (tmp_path / "next").replace(tmp_path / "process")

    use(credentials())
    (tmp_path / "credentials").write_text(f"[default]\ncredential_process = sh {tmp_path}/process\n")
    store = open_store(PLACE)
    expired = credentials(Expiration="2001-01-01T00:00:00Z")
    for script in ("exit 1", "echo text", "echo []", r"printf '\377'", credentials(Expiration="soon"), expired):
        use(credentials())
        assert store.get("manifest") is None
        use(script)
        for _ in range(2):  # with the old client, and with a new one
            with pytest.raises(Unavailable):
                store.get("manifest")

    use(credentials())
    with Archiver(tmp_path, PLACE).start(node) as archiver, node.client() as client:
        archiver.wait()
        use("echo text")
        wait_for(lambda: "JSONDecodeError" in archiver.output(), "the failure is reported")
        use(credentials())
        archiver.wait()
        assert archiver.stop() == 0
        assert client.execute_command("MAKO", "ARCHIVE", "FORGET", PLACE) == 1


def test_a_renewed_token_and_a_full_bucket(tmp_path, bucket, node):
    with Archiver(tmp_path, PLACE).start(node) as archiver, node.client() as client:
        archiver.wait()
        bucket.token = "second"
        client.set("with an expired token", 1)
        wait_for(lambda: "ExpiredToken" in archiver.output(), "the token is refused")
        renew(tmp_path / "credentials", "second")
        archiver.wait()

        ctl("-p", node.port, "full-backup", PLACE)
        second = datetime.fromisoformat(archiver.status()["full_backups"][1]["at"])
        kept_until = second + timedelta(seconds=1)
        wait_for(lambda: datetime.fromisoformat(archiver.status()["latest"]) > kept_until, "--keep lets the first go")
        ctl("-p", node.port, "full-backup", PLACE)
        assert archiver.stop() == 0
        oldest = min(name for name in bucket.objects if "/full/" in name)
        bucket.is_full = True
        archiver.start(node, "--keep", "1s")
        archiver.wait()
        assert oldest not in bucket.objects
        assert archiver.stop() == 0
        assert not archiver.status("--verify")["gaps"]
        assert archiver.restore(node, "latest")["keys"] == 1
        assert client.execute_command("MAKO", "ARCHIVE", "FORGET", PLACE) == 1


def test_one_bucket_name_at_two_endpoints_is_two_archives(tmp_path, bucket, node, monkeypatch):
    def ages():
        return {each["id"]: each["age_ms"] for each in ctl("-p", node.port, "status")["archives"]}

    (tmp_path / "second").mkdir()
    with Archiver(tmp_path, PLACE).start(node) as dead, SmallS3() as other:
        dead.wait()
        dead_id = dead.status()["id"]
        dead.kill()
        monkeypatch.setenv("AWS_ENDPOINT_URL", f"http://127.0.0.1:{other.port}")
        with Archiver(tmp_path / "second", PLACE).start(node) as living, node.client() as client:
            living.wait()
            living_id = living.status()["id"]
            wait_for(lambda: (found := ages())[dead_id] > (found[living_id] or 1e9) + 500, "the ages differ")
            assert ages()[dead_id] <= int(node.info("mako")["archive_age_ms"]) + 1
            with pytest.raises(Exception, match="name one by its id"):
                client.execute_command("MAKO", "ARCHIVE", "FORGET", PLACE)
            assert client.execute_command("MAKO", "ARCHIVE", "FORGET", dead_id) == 1
            assert dead_id not in ages() and living_id in ages()
