"""Whom the tools and clients trust over TLS."""

from pathlib import Path

import pytest
import redis

from makoredis.admin.ctl import makoctl
from makoredis.admin.init.authority import new_authority
from tests.certificates import Authority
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


def test_a_client_that_checks_names_accepts_a_certificate_of_init(new_server: ServerFactory, tmp_path: Path) -> None:
    issuer = new_authority()
    (tmp_path / "ca.crt").write_bytes(issuer.trusted())
    (tmp_path / "node.pem").write_bytes(issuer.successor().issue("node1"))
    files = {"tls-cert-file": "node.pem", "tls-key-file": "node.pem", "tls-ca-cert-file": "ca.crt"}
    (port,) = free_ports(1)
    parameters = {name: tmp_path / file for name, file in files.items()}
    new_server(parameters={**parameters, "tls-port": port, "tls-auth-clients": "optional"}).start()
    for host in ("127.0.0.1", "localhost"):
        with redis.Redis(host, port, ssl=True, ssl_ca_certs=tmp_path / "ca.crt", ssl_check_hostname=True) as client:
            assert client.ping()
