"""Whom the tools and clients trust over TLS."""

import re
import subprocess
from pathlib import Path

import pytest
import redis

from makoredis.admin.ctl import makoctl
from tests.certificates import Authority
from tests.cluster.processes import ROOT
from tests.conftest import ServerFactory
from tools.ports import free_ports


def test_the_host_name_counts_with_the_systems_authorities(
    new_server: ServerFactory, authority: Authority, monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    monkeypatch.setenv("SSL_CERT_FILE", str(authority.certificate))
    plain_port, port = free_ports(2)
    parameters = {**authority.parameters(), "tls-port": port, "tls-auth-clients": "no"}
    server = new_server(port=plain_port, parameters=parameters).start()

    def status(*options: str) -> int:
        return makoctl.main(["--port", str(port), "--tls", *options, "status"])

    assert status() == 1
    assert "IP address mismatch" in capsys.readouterr().err
    assert status("--cacert", str(authority.certificate)) == status("--insecure") == 0
    certificate, key = authority.issue("named", "127.0.0.1")
    server.client().config_set("tls-cert-file", certificate, "tls-key-file", key)
    assert status() == 0


@pytest.mark.usefixtures("authority")  # skips without openssl
def test_a_client_that_checks_names_accepts_the_certificate_of_the_docs(
    new_server: ServerFactory, tmp_path: Path
) -> None:
    (recipe,) = re.findall(r"```\n(\$ openssl .*?)```", (ROOT / "docs/security.md").read_text("utf-8"), re.DOTALL)
    commands = "HOSTNAME=node1\n" + re.sub(r"(?m)^\$ ", "", recipe)
    subprocess.run(["sh", "-ec", commands], cwd=tmp_path, check=True, capture_output=True)
    files = {"tls-cert-file": "node.crt", "tls-key-file": "node.key", "tls-ca-cert-file": "ca.crt"}
    (port,) = free_ports(1)
    parameters = {name: tmp_path / file for name, file in files.items()}
    new_server(parameters={**parameters, "tls-port": port, "tls-auth-clients": "optional"}).start()
    for host in ("127.0.0.1", "localhost"):
        with redis.Redis(host, port, ssl=True, ssl_ca_certs=tmp_path / "ca.crt", ssl_check_hostname=True) as client:
            assert client.ping()
