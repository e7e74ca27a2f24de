"""Kubernetes's control plane on loopback. It has no machines, so a test sets the pods' status as a kubelet would."""

import http.client
import json
import os
import secrets
import ssl
import subprocess
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import Any

from tests.certificates import Authority
from tests.cluster.processes import WAIT_SECONDS, wait_for
from tools.ports import free_ports

PROGRAMS = ("etcd", "kube-apiserver", "kube-controller-manager", "kubectl", "helm", "openssl")


class Kubernetes:
    """`environment` lets kubectl reach this server and no other. The user `viewer` has no rights yet."""

    def __init__(self, folder: Path, port: int, authority: Authority) -> None:
        self.port = port
        self.tokens = {"admin": secrets.token_hex(), "viewer": secrets.token_hex()}
        self._context = ssl.create_default_context(cafile=authority.certificate)
        self._context.verify_flags = ssl.VERIFY_DEFAULT
        server = {"server": f"https://127.0.0.1:{port}", "certificate-authority": str(authority.certificate)}
        for user, token in self.tokens.items():
            config = {
                **{"apiVersion": "v1", "kind": "Config", "current-context": "test"},
                "clusters": [{"name": "test", "cluster": server}],
                "users": [{"name": user, "user": {"token": token}}],
                "contexts": [{"name": "test", "context": {"cluster": "test", "user": user}}],
            }
            (folder / user).write_text(json.dumps(config))
        self.folder = folder
        self.environment = {"PATH": os.environ["PATH"], "HOME": str(folder), "KUBECONFIG": str(folder / "admin")}

    def kubectl(self, *words: object) -> str:
        command = ["kubectl", *map(str, words)]
        done = subprocess.run(command, env=self.environment, capture_output=True, text=True, timeout=WAIT_SECONDS)
        assert done.returncode == 0, done.stderr
        return done.stdout

    def request(self, method: str, path: str, body: object = None) -> Any:
        """The response's JSON; None for an error."""
        kind = "application/merge-patch+json" if method == "PATCH" else "application/json"
        headers = {"Authorization": f"Bearer {self.tokens['admin']}", "Content-Type": kind}
        connection = http.client.HTTPSConnection("127.0.0.1", self.port, timeout=WAIT_SECONDS, context=self._context)
        try:
            connection.request(method, path, body and json.dumps(body), headers)
            response = connection.getresponse()
            return json.load(response) if response.status < 300 else None
        finally:
            connection.close()


@contextmanager
def control_plane(folder: Path) -> Iterator[Kubernetes]:
    port, *etcd_ports = free_ports(3)
    clients, peers = (f"http://127.0.0.1:{each}" for each in etcd_ports)
    authority = Authority(folder / "certificates")
    certificate, key = authority.issue("server", "127.0.0.1")
    plane = Kubernetes(folder, port, authority)
    (folder / "tokens").write_text("{admin},admin,1,system:masters\n{viewer},viewer,2\n".format(**plane.tokens))
    with ExitStack() as stack:

        def start(*words: str) -> None:
            with (folder / f"{words[0]}.log").open("wb") as log:
                process = subprocess.Popen(words, cwd=folder, env=plane.environment, stdout=log, stderr=log)
            stack.callback(process.wait)
            stack.callback(process.kill)

        start(
            *("etcd", "--data-dir=etcd", "--unsafe-no-fsync", f"--initial-cluster=default={peers}"),
            *(f"--listen-client-urls={clients}", f"--advertise-client-urls={clients}"),
            *(f"--listen-peer-urls={peers}", f"--initial-advertise-peer-urls={peers}"),
        )
        start(
            *("kube-apiserver", f"--etcd-servers={clients}", "--bind-address=127.0.0.1", f"--secure-port={port}"),
            *("--advertise-address=127.0.0.1", "--endpoint-reconciler-type=none", "--cert-dir=."),
            *(f"--tls-cert-file={certificate}", f"--tls-private-key-file={key}", "--token-auth-file=tokens"),
            *(f"--service-account-key-file={certificate}", f"--service-account-signing-key-file={key}"),
            *(f"--service-account-issuer=https://127.0.0.1:{port}", "--service-cluster-ip-range=10.0.0.0/24"),
            *("--authorization-mode=RBAC", "--disable-admission-plugins=ServiceAccount"),
        )
        wait_for(lambda: plane.request("GET", "/api/v1/namespaces/default"), "the API server is up", 3 * WAIT_SECONDS)
        start(
            *("kube-controller-manager", "--kubeconfig=admin", "--secure-port=0", "--leader-elect=false"),
            "--controllers=statefulset,disruption",
        )
        yield plane
