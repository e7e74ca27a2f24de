"""`tls-auth-clients-user CN`: a client is the user that its certificate names."""

import ssl
from datetime import UTC, datetime, timedelta

import pytest
import redis
from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization

from tests.audit import AuditLog
from tests.cluster.archiving import ctl
from tests.cluster.processes import Cluster, wait_for
from tests.http_client import Http, basic
from tools.ports import free_ports


@pytest.fixture
def server(new_server, authority, tmp_path):
    port, tls_port, http_port = free_ports(3)
    parameters = {**authority.parameters(), "tls-port": tls_port, "tls-auth-clients": "optional"}
    parameters |= {"tls-auth-clients-user": "cn", "requirepass": "secret", "audit-log": tmp_path / "audit.log"}
    settings = {"nodes": {"n1": {"id": 1, "http_port": http_port}}, "http_api": True}
    server = new_server(port=port, parameters=parameters, settings=settings)
    admin = server.start().client(password="secret")
    admin.execute_command("ACL", "SETUSER", "ann", "on", "~*", "+@all")
    admin.execute_command("ACL", "SETUSER", "gone", "off", "~*", "+@all")
    return server


def connect(port, options):
    return redis.Redis("127.0.0.1", port, retry=None, socket_timeout=60, single_connection_client=True, **options)


def renamed(authority, name):
    """The options of a client whose certificate has a name that the openssl program cannot write."""
    options = authority.client_options("renamed")
    key = serialization.load_pem_private_key((authority.folder / "ca.key").read_bytes(), None)
    path, day = authority.folder / "renamed.crt", timedelta(days=1)
    old = x509.load_pem_x509_certificate(path.read_bytes())
    subject = x509.Name([x509.NameAttribute(x509.NameOID.COMMON_NAME, name)])
    now = datetime.now(UTC)
    new = x509.CertificateBuilder(old.issuer, subject, old.public_key(), 1, now - day, now + day)
    path.write_bytes(new.sign(key, hashes.SHA256()).public_bytes(serialization.Encoding.PEM))
    return options


def test_only_an_enabled_user_of_exactly_that_name_is_logged_in(server, authority, tmp_path):
    port, log = server.parameters["tls-port"], AuditLog(tmp_path / "audit.log")
    log.take()
    client = connect(port, renamed(authority, "ann"))
    assert client.acl_whoami() in ("ann", b"ann")
    assert log.take() == [("login", "ann", "certificate", "ok")]
    for name in ("ann\0.example.com", "ann\0", "Ann", "gone", "nobody"):
        with pytest.raises(redis.AuthenticationError):
            connect(port, renamed(authority, name)).get("key")
        assert log.take()[0] == ("login", name, "certificate", "failed")
    with pytest.raises(redis.AuthenticationError):
        connect(port, authority.client_options(None)).get("key")
    with_password = connect(port, {**authority.client_options("ann"), "password": "secret"})
    assert with_password.acl_whoami() in ("default", b"default")
    assert [entry["username"] for entry in client.acl_log(1)] == ["nobody"]

    assert client.config_get("tls-auth-clients-user") == {"tls-auth-clients-user": "CN"}
    client.config_set("tls-auth-clients-user", "off")
    with pytest.raises(redis.AuthenticationError):
        connect(port, authority.client_options("ann")).get("key")


def test_https_needs_no_password(server, authority):
    context = ssl.create_default_context(cafile=authority.certificate)
    context.check_hostname, context.verify_flags = False, ssl.VERIFY_DEFAULT
    http = Http(server.settings["nodes"]["n1"]["http_port"], tls=context)
    assert http("PUT", "/kv/key", "value").status == 401
    context.load_cert_chain(*authority.issue("ann"))
    assert http("PUT", "/kv/key", "value").status < 300
    assert http("GET", "/kv/key").body == b"value"
    assert http("GET", "/kv/key", None, basic("ann", "wrong")).status == 401


def test_the_tools_need_no_password(server, authority, tmp_path):
    certificate, key = authority.issue("ann")
    tls = ["--port", server.parameters["tls-port"], "--tls", "--cacert", authority.certificate]
    assert "MAKOREDIS_PASSWORD" in ctl(*tls, "status", status=1)["error"]
    tls += ["--cert", certificate, "--key", key]
    server.client(password="secret").set("key", 1)
    assert ctl(*tls, "each", "ACL", "WHOAMI")["answers"] == {"1": "ann"}
    ctl(*tls, "backup", tmp_path / "backup")
    assert ctl(*tls, "restore", "--replace", tmp_path / "backup")["keys"] == 1


def test_a_restarted_node_judges_early_connections_by_the_clusters_users(authority, tmp_path):
    parameters = {**authority.parameters(), "tls-auth-clients-user": "CN"}
    cluster = Cluster(tmp_path, labels=[{"tls_port": port} for port in free_ports(3)], parameters=parameters)
    with cluster.start():
        admin, node = cluster[1].client(single_connection_client=True), cluster[3]
        for name in ("ann", "gone"):
            admin.execute_command("ACL", "SETUSER", name, "on", "~*", "+@all")
        admin.execute_command("ACL", "SETUSER", "default", "-get")
        assert node.stop() == 0
        wait_for(lambda: admin.execute_command("ACL", "SETUSER", "gone", "off"), "a user is disabled")
        for other in cluster.nodes[:2]:
            other.pause()
        node.start()
        wait_for(lambda: node.info("server"), "the node has started")
        ann, gone = (connect(node.settings["tls_port"], authority.client_options(name)) for name in ("ann", "gone"))
        assert gone.acl_whoami() in ("gone", b"gone")
        for other in cluster.nodes[:2]:
            other.resume()
        wait_for(lambda: ann.get("key") is None, "the users are confirmed")
        with pytest.raises(redis.exceptions.NoPermissionError):
            gone.get("key")
