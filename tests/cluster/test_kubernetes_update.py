"""An update never takes a pod while another is down. `kubectl` is a model of the StatefulSet and its budget."""

import json
import os
import subprocess
import sys

import pytest

from tests.cluster.test_deployments import DEPLOY, OBJECTS

KUBECTL = """
import json, os, sys
path, words = os.environ["PODS"], " ".join(sys.argv[1:])
state = json.load(open(path))
down, old = state["down"], state["old"]
fields = {"namespace}": "db", "eneration}": 2, "updateRevision}": "new", "replicas}": 3, "Replicas}": 3 - len(down)}
if words == "10":  # sleep
    state["down"] = {pod: rounds - 1 for pod, rounds in down.items() if rounds > 1}
elif words.startswith("create --raw /api/v1/namespaces/db/pods/"):
    pod = json.load(sys.stdin)["metadata"]["name"]
    if len({*down, pod}) > state["budget"]:
        sys.exit("Cannot evict pod as it would violate the pod's disruption budget.")
    down[pod] = 1
    old.remove(pod)
    state["evicted"].append(pod)
elif "get pods -l app=makoredis,controller-revision-hash!=new" in words:
    print(*old)
elif "get poddisruptionbudget" not in words:
    print(next(value for end, value in fields.items() if words.endswith(end)))
json.dump(state, open(path, "w"))
"""


def test_kubernetes_replaces_no_pod_by_itself():
    assert OBJECTS["StatefulSet"]["spec"]["updateStrategy"] == {"type": "OnDelete"}


@pytest.mark.parametrize(("old", "evicted"), [("012", "102"), ("02", "02")], ids=["outdated", "up to date"])
def test_an_update_while_a_pod_is_down(tmp_path, old, evicted):
    for name in ("kubectl", "sleep"):
        (tmp_path / name).write_text(f"#!{sys.executable} -S\n{KUBECTL}")
        (tmp_path / name).chmod(0o755)
    budget, pods = OBJECTS["PodDisruptionBudget"]["spec"]["maxUnavailable"], tmp_path / "pods.json"
    pods.write_text(json.dumps({"down": {"1": 2}, "old": list(old), "evicted": [], "budget": budget}))
    environment = {"PATH": f"{tmp_path}:{os.environ['PATH']}", "PODS": str(pods)}
    subprocess.run(["sh", DEPLOY / "kubernetes-update.sh"], env=environment, check=True, timeout=120)
    assert json.loads(pods.read_text()) == {"down": {}, "old": [], "evicted": list(evicted), "budget": 1}
