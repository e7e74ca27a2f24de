"""An archive in a real S3 server: SeaweedFS on loopback."""

import os
import select
import shutil
import signal
import socket
import socketserver
import threading
import urllib.request
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path
from typing import Any

import boto3
import pytest
from botocore.exceptions import BotoCoreError, ClientError

from tests.cluster.archiving import Archiver, ctl, now_ts
from tests.cluster.backups.test_backup import contents, fill
from tests.cluster.processes import WAIT_SECONDS, Cluster, Node, wait_for
from tests.forked_process import pause
from tests.seaweed import environment, seaweed
from tools.ports import free_ports

pytestmark = pytest.mark.skipif(
    not (shutil.which("weed") or os.environ.get("MAKOREDIS_REQUIRE_S3")), reason="needs SeaweedFS (`weed`) on the PATH"
)
SLOW_DOWN = b"<Error><Code>SlowDown</Code><Message>Please reduce your request rate.</Message></Error>"


class Way(socketserver.ThreadingTCPServer):
    """Passes requests on to the S3 server, unless it has a fault: `throttled`, `unreachable` or `responses lost`."""

    daemon_threads = True

    def __init__(self, target_port: int) -> None:
        super().__init__(("127.0.0.1", 0), socketserver.BaseRequestHandler)
        self.port, self.target_port, self.fault = self.server_address[1], target_port, ""
        self.lost_count = 0
        threading.Thread(target=self.serve_forever, daemon=True).start()

    def finish_request(self, client: Any, address: Any) -> None:
        with suppress(OSError), socket.create_connection(("127.0.0.1", self.target_port)) as server:
            while data := (source := select.select([client, server], [], [])[0][0]).recv(1 << 16):
                if self.fault == "throttled":
                    head = b"HTTP/1.1 503 Slow Down\r\nConnection: close\r\nContent-Length: %d\r\n\r\n"
                    client.sendall(head % len(SLOW_DOWN) + SLOW_DOWN)
                is_lost = self.fault == "responses lost" and source is server and data.startswith(b"HTTP/1.1 200")
                self.lost_count += is_lost
                if is_lost or self.fault in ("throttled", "unreachable"):
                    return
                (server if source is client else client).sendall(data)

    def close(self) -> None:
        self.shutdown()
        self.server_close()


@pytest.fixture
def way(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, shared_s3_models: None) -> Iterator[Way]:
    """The way to a server that has the bucket `backups`."""
    (tmp_path / "s3").mkdir()
    with seaweed(tmp_path / "s3") as port:
        proxy = Way(port)
        for name in [name for name in os.environ if name.startswith("AWS_")]:
            monkeypatch.delenv(name)
        for name, value in environment(proxy.port).items():
            monkeypatch.setenv(name, value)
        client = boto3.session.Session().client("s3", endpoint_url=f"http://127.0.0.1:{port}")

        def is_ready() -> bool:
            try:
                if not client.list_buckets()["Buckets"]:
                    client.create_bucket(Bucket="backups")
                return bool(client.put_object(Bucket="backups", Key="probe", Body=b"x"))
            except BotoCoreError, ClientError:
                return False

        try:
            wait_for(is_ready, "SeaweedFS stores objects")
            yield proxy
        finally:
            proxy.close()


def age_seconds(node: Node) -> float:
    with urllib.request.urlopen(f"http://127.0.0.1:{node.settings['http_port']}/metrics") as response:
        lines = response.read().decode().splitlines()
    return next(float(line.split()[1]) for line in lines if line.startswith("makoredis_archive_age_seconds "))


def test_an_archive_in_a_bucket(tmp_path: Path, way: Way, monkeypatch: pytest.MonkeyPatch) -> None:
    place, key = "s3://backups/prod", tmp_path / "key"
    key.write_bytes(bytes(range(32)))
    (tmp_path / "second").mkdir()
    cluster = Cluster(tmp_path, 1, disk_ballast_bytes=0, labels=[{"http_port": free_ports(1)[0]}])
    first, second = Archiver(tmp_path, place, key=key), Archiver(tmp_path / "second", place, key=key)
    with cluster.start(), first, second, cluster[1].client(single_connection_client=True) as client:
        node = cluster[1]
        assert age_seconds(node) == 0
        fill(client, 50)
        first.start(node).wait()
        refused = second.start(node).process
        assert refused is not None and refused.wait(WAIT_SECONDS) == 1
        assert "another archiver is writing there" in second.output()
        second.process = None

        # The bucket fails: the node serves, the age grows, and nothing is lost.
        way.fault = "throttled"
        wait_for(lambda: "SlowDown" in first.output(), "throttling is reported")
        way.fault = "unreachable"
        client.set("during the outage", 1)
        outage_ts, expected = now_ts(), contents(node)
        wait_for(lambda: age_seconds(node) > 2, "the outage is noticed")
        way.fault = ""
        first.wait()
        wait_for(lambda: age_seconds(node) < 2 and "works again" in first.output(), "the archive is current")

        way.fault = "responses lost"  # the retry of a conditional write then meets its own manifest
        wait_for(lambda: way.lost_count, "a response is lost")
        way.fault = ""
        first.wait()

        # An archiver that was paused beyond its lease finds that another one has gone on.
        assert first.process is not None
        pause(first.process.pid)
        client.set("for the second", 1)
        second.start(node, "--keep", "1s", "--full-every", "1h").wait()
        assert first.stop(signal.SIGCONT) == 1
        assert "another archiver is writing there" in first.output()
        assert second.stop() == 0

        assert not second.status("--verify")["gaps"]
        second.restore(node, outage_ts)
        assert contents(node) == expected

        # Pruning deletes objects.
        s3 = boto3.session.Session().client("s3")

        def oldest() -> str:
            return str(s3.list_objects_v2(Bucket="backups", Prefix="prod/full/")["Contents"][0]["Key"])

        before = oldest()
        second.start(node, "--keep", "1s", "--full-every", "1s")
        wait_for(lambda: oldest() != before, "the first full backup is deleted")
        assert second.stop() == 0
        assert second.status("--verify")["periods"]

    assert "NoSuchBucket" in ctl("archive-status", "s3://absent/prod", status=1)["error"]
    monkeypatch.setenv("AWS_SECRET_ACCESS_KEY", "wrong")
    assert "SignatureDoesNotMatch" in first.status(status=1)["error"]
