"""`make manifests` writes the Kubernetes manifests of conf/deploy/ from the Helm chart. It needs `helm`."""

import re
import subprocess

from tools.server_command import ROOT

CHART = ROOT / "conf/helm/makoredis"
_VALUES = "serviceName=redis,selectorLabels.app=makoredis"
_ARCHIVE_VALUES = f"{_VALUES},archive.place=s3://bucket/prod"
"""The archiver's manifest is optional, so that of the nodes expects no archive."""
_NODES = """\
# A cluster in Kubernetes, each node with a disk of its own. Build and push the image first (Dockerfile), then put its
# name, the size of the disks and two secrets below, each from `openssl rand -hex 32`. No pod starts while one is empty.
# This file is generated from the Helm chart, which also has TLS, the Sentinel port and Prometheus's objects.
#
#   kubectl apply -f conf/deploy/kubernetes.yml
#   kubectl exec makoredis-0 -- makoctl status
#
# Make every later change in your copy, and apply it with the script, which restarts the outdated pods one at a time:
#
#   sh conf/deploy/kubernetes-update.sh -f conf/deploy/kubernetes.yml
#
# That includes the Secrets and `replicas`. Do not use `kubectl scale`: the next `kubectl apply` would take the added
# pods away at once. docs/kubernetes.md has the rest.
apiVersion: v1
kind: Secret
metadata:
  name: makoredis
stringData:
  # The clients' password. `makoctl` in a pod logs in with it.
  password: ""
  # The secret that nodes prove to each other.
  masterauth: ""
"""
_ARCHIVE = """\
# Continuous backup of the cluster in kubernetes.yml (docs/backup.md). Put the image, the bucket and the secrets below;
# take the key from `openssl rand -hex 32`. This file is generated from the Helm chart.
#
#   kubectl apply -f conf/deploy/kubernetes-archive.yml
#   kubectl exec deploy/makoredis-archive -- makoctl archive-status --key-file /secret/key s3://bucket/prod
apiVersion: v1
kind: Secret
metadata:
  name: makoredis-archive
stringData:
  # Keep a copy of the key outside this cluster: a restore needs it.
  key: ""
"""
MANIFESTS = {
    ROOT / "conf/deploy/kubernetes.yml": (_NODES, ("configuration", "services", "statefulset", "budget")),
    ROOT / "conf/deploy/kubernetes-archive.yml": (_ARCHIVE, ("archive",)),
}
"""Each manifest has its header, with the Secret that the user fills in, and its templates."""


def manifest(header: str, templates: tuple[str, ...]) -> str:
    """Renders templates, without the lines that only concern Helm."""
    only = [f"--show-only=templates/{name}.yaml" for name in templates]
    values = _ARCHIVE_VALUES if "archive" in templates else _VALUES
    command = ["helm", "template", "makoredis", str(CHART), "--set", values, *only]
    text = subprocess.run(command, check=True, stdout=subprocess.PIPE, text=True).stdout
    text = re.sub(r'(?m)^# Source: .*\n|^( +# .*\n)? +annotations: \{"makoredis/.*\n|^\n', "", text)
    return header + text


if __name__ == "__main__":
    for path, (header, templates) in MANIFESTS.items():
        path.write_text(manifest(header, templates))
