"""Whom the tools trust over TLS."""

import pytest

from makoredis.admin import makoctl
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
