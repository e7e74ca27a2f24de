"""The manual's recipes for Sentinel clients work with TLS and the application's user, also after the master dies."""

import os
import re
import shutil
import sys

import pytest

from makoredis.admin.init.contents import RIGHTS
from tests.cluster.processes import ROOT, Cluster
from tests.compat.client_programs import node_packages, run_program
from tools.ports import free_ports

PAGE = (ROOT / "docs/connecting.md").read_text(encoding="utf-8")
FAILOVER = {
    "python": """
os.kill(client.info("server")["process_id"], 9)
print(retry.call_with_retry(lambda: client.get("greeting"), print).decode())
""",
    "js": """
process.kill(Number((await client.info("server")).match(/process_id:(\\d+)/)[1]), "SIGKILL");
console.log(await client.get("greeting"));
process.exit(0);
""",
}


@pytest.mark.parametrize(
    ("client", "package"),
    [
        ("redis-py", None),
        pytest.param("ioredis", "ioredis@6", marks=pytest.mark.release),
        pytest.param("node-redis", "redis@6", marks=pytest.mark.release),
    ],
)
def test_a_recipe_finds_the_next_master(client, package, authority, tmp_path):
    language, recipe = re.search(rf"(?s)### {client}\n+```(\w+)\n(.*?)```", PAGE).groups()
    if package:
        node_packages(tmp_path, package)
    ports = free_ports(6)
    labels = [{"tls_port": ports[at], "sentinel_tls_port": ports[3 + at]} for at in range(3)]
    for number, port in enumerate(ports[3:], 1):
        recipe = re.sub(rf'"db{number}"(\D+)26379', rf'"127.0.0.1"\g<1>{port}', recipe)
    program = tmp_path / ("app.mjs" if package else "app.py")
    program.write_text(recipe + FAILOVER[language])
    shutil.copy(authority.certificate, tmp_path)
    certificate, key = authority.issue("node", "127.0.0.1")
    parameters = {"tls-cert-file": certificate, "tls-key-file": key, "tls-auth-clients": "no"}
    parameters |= {"tls-ca-cert-file": str(authority.certificate), "sentinel-master-name": "makoredis"}
    with Cluster(tmp_path / "cluster", labels=labels, parameters=parameters, disk_ballast_bytes=0).start() as cluster:
        leader = cluster.leader()
        leader.client().execute_command("ACL", "SETUSER", "app", "on", ">word", *RIGHTS["app"].split())
        environment = {**os.environ, "MAKOREDIS_PASSWORD": "word"}
        output = run_program(["node" if package else sys.executable, str(program)], tmp_path, environment)
        assert output.splitlines()[-1] == "hello"
        assert not leader.is_alive()
        leader.kill()
