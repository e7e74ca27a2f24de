"""The manifests and the update script, against a real API server with the controllers of StatefulSets and budgets."""

import os
import re
import shutil
import subprocess
from itertools import count

import pytest

from tests.cluster.deployment.test_deployments import DEPLOY
from tests.cluster.processes import WAIT_SECONDS, wait_for
from tests.cluster.release import THIRD_RELEASE
from tests.cluster.upgrades.test_release import sources_of
from tests.kubernetes import PROGRAMS, control_plane

pytestmark = pytest.mark.skipif(
    not (all(map(shutil.which, PROGRAMS)) or os.environ.get("MAKOREDIS_REQUIRE_KUBERNETES")),
    reason=f"needs these on the PATH: {', '.join(PROGRAMS)}",
)
MANIFEST = DEPLOY / "kubernetes.yml"
NAMES = (f"test-{number}" for number in count())


def _is_ready(pod):
    conditions = pod["status"].get("conditions", ())
    return any(each["status"] == "True" for each in conditions) and "deletionTimestamp" not in pod["metadata"]


class Namespace:
    def __init__(self, plane, folder):
        self.plane, self.folder, self.name = plane, folder, next(NAMES)
        self._pods = f"/api/v1/namespaces/{self.name}/pods"
        self._budget = f"/apis/policy/v1/namespaces/{self.name}/poddisruptionbudgets/makoredis"
        self._scripts = []
        assert plane.request("POST", "/api/v1/namespaces", {"metadata": {"name": self.name}})

    def kubectl(self, *words):
        return self.plane.kubectl("-n", self.name, *words)

    def manifest(self, image="makoredis", replicas=3, maxmemory="1gb"):
        text = MANIFEST.read_text().replace("image: makoredis", f"image: {image}")
        text = re.sub(r"maxmemory: \w+", f"maxmemory: {maxmemory}", text)
        (self.folder / "manifest.yml").write_text(text.replace("replicas: 3", f"replicas: {replicas}"))
        return self.folder / "manifest.yml"

    def pods(self):
        """By name, the image and whether it is ready."""
        return {
            pod["metadata"]["name"]: (pod["spec"]["containers"][0]["image"], _is_ready(pod))
            for pod in self.plane.request("GET", self._pods)["items"]
        }

    def run(self, name, is_ready=True):
        status = {"phase": "Running", "conditions": [{"type": "Ready", "status": str(is_ready)}]}
        assert self.plane.request("PATCH", f"{self._pods}/{name}/status", {"status": status})

    def run_all(self, number, is_ready=True):
        wait_for(lambda: len(self.pods()) == number, f"there are {number} pods")
        for name in self.pods():
            self.run(name, is_ready)
        self.wait_for_budget(number, healthy=number * is_ready)

    def wait_for_budget(self, number, healthy):
        expected = {"expectedPods": number, "currentHealthy": healthy}.items()
        wait_for(lambda: expected <= self._budget_status().items(), "the budget has seen them")

    def _budget_status(self):
        return self.plane.request("GET", self._budget)["status"]

    def terminate_slowly(self):
        """As under a kubelet, the present pods stay after their eviction, until `end_terminated`.

        If a pod is replaced before the budget has seen it go, its successor counts as evicted for two minutes.
        """
        for name in self.pods():
            self._set_finalizers(name, ["test/kubelet"])

    def _set_finalizers(self, name, finalizers):
        assert self.plane.request("PATCH", f"{self._pods}/{name}", {"metadata": {"finalizers": finalizers}})

    def end_terminated(self, uids=None):
        for pod in (each["metadata"] for each in self.plane.request("GET", self._pods)["items"]):
            is_meant = "deletionTimestamp" in pod and (uids is None or pod["uid"] in uids)
            if is_meant and pod["name"] not in self._budget_status().get("disruptedPods", ()):
                self._set_finalizers(pod["name"], None)

    def update(self, *words, **variables):
        """Starts the script, whose pauses are shortened."""
        (self.folder / "sleep").write_text(f"#!/bin/sh\nexec {shutil.which('sleep')} 0.1\n")
        (self.folder / "sleep").chmod(0o755)
        environment = self.plane.environment | {"PATH": f"{self.folder}:{os.environ['PATH']}"} | variables
        with (self.folder / "output").open("wb") as log:
            command = ["sh", DEPLOY / "kubernetes-update.sh", *words, self.name]
            self._scripts.append(subprocess.Popen(command, env=environment, stdout=log, stderr=log))
        return self._scripts[-1]

    def roll_out(self, manifest):
        """Runs the script to its end, as a kubelet that starts each new pod. Returns the pods that were taken away.

        No two may be away at once.
        """

        def has_ended():
            pods = {each["metadata"]["name"]: each for each in self.plane.request("GET", self._pods)["items"]}
            away = [name for name in names if name not in pods or not _is_ready(pods[name])]
            assert len(away) <= 1, self.output()
            for name in away:
                metadata = pods[name]["metadata"] if name in pods else {}
                if "deletionTimestamp" in metadata:
                    taken[metadata["uid"]] = name
                elif metadata and name not in self._budget_status().get("disruptedPods", ()):
                    self._set_finalizers(name, ["test/kubelet"])
                    self.run(name)
            self.end_terminated(taken)
            return script.poll() is not None

        self.terminate_slowly()
        names, taken, script = list(self.pods()), {}, self.update("-f", manifest)
        wait_for(has_ended, "the script has ended", 4 * WAIT_SECONDS)
        assert script.returncode == 0, self.output()
        return list(taken.values())

    def output(self):
        return (self.folder / "output").read_text()

    def close(self):
        for script in self._scripts:
            script.kill()
            script.wait()


@pytest.fixture(scope="module")
def plane(tmp_path_factory):
    with control_plane(tmp_path_factory.mktemp("kubernetes")) as plane:
        yield plane


@pytest.fixture
def space(plane, tmp_path):
    space = Namespace(plane, tmp_path)
    yield space
    space.close()


def test_the_manifest_applies_over_that_of_0_2_0_and_restarts_nothing(space, tmp_path_factory):
    space.kubectl("apply", "-f", sources_of(THIRD_RELEASE, tmp_path_factory) / "conf/deploy/kubernetes.yml")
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
        space.roll_out(space.manifest(replicas=replicas))
        assert list(space.pods().values()) == [("makoredis", True)] * replicas


@pytest.mark.release
def test_a_changed_secret_restarts_each_pod_once(space):
    space.kubectl("apply", "-f", space.manifest())
    space.run_all(3)
    names = sorted(space.pods())
    assert sorted(space.roll_out(space.manifest())) == names
    noted = "jsonpath={.spec.template.metadata.annotations.makoredis/configuration}"
    assert re.fullmatch("[0-9a-f]{64}", space.kubectl("get", "sts/makoredis", "-o", noted))
    assert space.roll_out(space.manifest()) == []
    space.kubectl("apply", "-f", space.manifest(maxmemory="2gb"))  # as if the script had been interrupted
    assert sorted(space.roll_out(space.manifest(maxmemory="2gb"))) == names


@pytest.mark.release
def test_fewer_replicas_and_a_new_image_take_one_pod_at_a_time(space):
    space.kubectl("apply", "-f", space.manifest(replicas=4))
    space.run_all(4)
    assert space.roll_out(space.manifest("new", replicas=3))[4:] == ["makoredis-3"]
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
