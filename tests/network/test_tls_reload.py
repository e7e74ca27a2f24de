"""Nodes and tools load changed certificates and authorities by themselves."""

import shutil
from argparse import Namespace
from pathlib import Path

import pytest

from makoredis.admin.options.tls_options import tls_of
from makoredis.client.wire import Address, Refused, Wire
from tests.certificates import Authority
from tools.ports import free_ports


def test_a_node_and_a_tool_move_to_another_authority(new_server, authority, tmp_path, capsys):
    files = {name: shutil.copy(file, tmp_path) for name, file in authority.parameters().items()}
    trusted, (port,) = shutil.copy(authority.certificate, tmp_path / "trusted.crt"), free_ports(1)
    server = new_server(parameters={**files, "tls-port": port, "tls-auth-clients": "no"}).start()
    address = Address("127.0.0.1", port, "default", "", tls_of(Namespace(tls=True, cacert=str(trusted))))
    earlier, new = Wire(address), Authority(tmp_path / "new").parameters()

    shutil.copy(new["tls-cert-file"], files["tls-cert-file"])
    Path(trusted).write_text("half written")
    for _ in range(2):
        Wire(address).close()  # both keep what they have loaded
    assert server.output().count("the changed TLS files are not loaded") == 1
    assert capsys.readouterr().err.count("the changed TLS files are not loaded") == 1

    shutil.copy(new["tls-key-file"], files["tls-key-file"])
    with pytest.raises(Refused, match="certificate verify failed"):
        Wire(address)
    shutil.copy(new["tls-ca-cert-file"], trusted)
    for wire in (Wire(address), earlier):
        assert wire.ask(b"ECHO", b"hello") == b"hello"
        wire.close()
