"""The manifests and the update script, against a real API server with the controllers of StatefulSets and budgets."""

import re

import pytest

from tests.cluster.deployment.namespace import MANIFEST, NEEDS_KUBERNETES
from tests.cluster.deployment.test_deployments import DEPLOY
from tests.cluster.processes import WAIT_SECONDS, wait_for
from tests.cluster.release import LAST_RELEASE
from tests.cluster.upgrades.test_release import sources_of

pytestmark = NEEDS_KUBERNETES


def test_the_manifest_applies_over_that_of_the_last_release_and_restarts_nothing(space, tmp_path_factory):
    space.kubectl("apply", "-f", sources_of(LAST_RELEASE, tmp_path_factory) / "conf/deploy/kubernetes.yml")
    space.run_all(3)
    space.kubectl("apply", "-f", space.manifest("new"), "-f", DEPLOY / "kubernetes-archive.yml")
    assert space.kubectl("get", "sts/makoredis", "-o", "jsonpath={.spec.updateStrategy}") == '{"type":"OnDelete"}'
    assert set(space.pods().values()) == {("makoredis", True)}


def test_a_manifest_that_would_take_several_pods_away_is_refused(space):
    assert not re.search(r"^#  +kubectl scale", MANIFEST.read_text(), re.MULTILINE)
    space.kubectl("apply", "-f", MANIFEST)
    space.kubectl("scale", "statefulset", "makoredis", "--replicas", 6)  # as the manifests of the releases advise
    space.run_all(6)
    assert space.update("-f", MANIFEST).wait(WAIT_SECONDS) == 1
    advised = int(re.search(r"set `replicas: (\d+)`", space.output())[1])
    for replicas in (advised, advised - 1):
        space.roll_out("-f", space.manifest(replicas=replicas))
        assert list(space.pods().values()) == [("makoredis", True)] * replicas


@pytest.mark.release
def test_a_changed_secret_restarts_each_pod_once(space):
    space.kubectl("apply", "-f", space.manifest())
    space.run_all(3)
    names = sorted(space.pods())
    assert sorted(space.roll_out("-f", space.manifest())) == names
    noted = "jsonpath={.spec.template.metadata.annotations.makoredis/configuration}"
    assert re.fullmatch("[0-9a-f]{64}", space.kubectl("get", "sts/makoredis", "-o", noted))
    assert space.roll_out("-f", space.manifest()) == []
    space.kubectl("apply", "-f", space.manifest(maxmemory="2gb"))  # as if the script had been interrupted
    assert sorted(space.roll_out("-f", space.manifest(maxmemory="2gb"))) == names


@pytest.mark.release
def test_fewer_replicas_and_a_new_image_take_one_pod_at_a_time(space):
    space.kubectl("apply", "-f", space.manifest(replicas=4))
    space.run_all(4)
    assert space.roll_out("-f", space.manifest("new", replicas=3))[4:] == ["makoredis-3"]
    assert list(space.pods().values()) == [("new", True)] * 3


def test_an_update_takes_one_pod_at_a_time_and_none_while_another_is_down(space):
    def replaced():
        pods = space.pods()
        down = [name for name, (_, is_ready) in pods.items() if not is_ready]
        assert len(down) + 3 - len(pods) <= 1, space.output()
        space.end_terminated()
        return down[0] if down and pods[down[0]][0] == "new" and f"ready: {down[0]}" in space.output() else None

    space.kubectl("apply", "-f", MANIFEST)
    space.run_all(3)
    space.terminate_slowly()
    space.run("makoredis-1", is_ready=False)
    space.wait_for_budget(3, healthy=2)
    script, order = space.update("-f", space.manifest("new")), []
    for _ in range(3):
        order.append(wait_for(replaced, "a pod is replaced"))
        assert script.poll() is None
        space.run(order[-1])
    assert script.wait(WAIT_SECONDS) == 0 and order[0] == "makoredis-1"
    assert list(space.pods().values()) == [("new", True)] * 3


def test_a_repaired_template_reaches_pods_that_are_all_unready(space):
    space.kubectl("apply", "-f", space.manifest("broken"))
    space.run_all(3, is_ready=False)
    script = space.update("-f", MANIFEST)
    wait_for(lambda: list(space.pods().values()) == [("makoredis", False)] * 3, "all pods have the new template")
    assert script.poll() is None
    space.run_all(3)
    assert script.wait(WAIT_SECONDS) == 0


def test_the_script_fails_when_kubectl_does(space):
    space.kubectl("apply", "-f", MANIFEST)
    space.run_all(3)
    space.kubectl("apply", "-f", space.manifest("new"))
    resources = "--resource=pods,statefulsets,poddisruptionbudgets,secrets"
    space.kubectl("create", "role", "viewer", "--verb=get,list,patch", resources)
    space.kubectl("create", "rolebinding", "viewer", "--role=viewer", "--user=viewer")
    assert space.update(KUBECONFIG=str(space.plane.folder / "viewer")).wait(WAIT_SECONDS) == 1
    assert "Forbidden" in space.output() and "eviction" in space.output()

    script = space.update()
    wait_for(lambda: "waiting until" in space.output(), "it waits for a pod")
    space.kubectl("delete", "statefulset", "makoredis")
    assert script.wait(WAIT_SECONDS) == 1 and "up to date" not in space.output()
