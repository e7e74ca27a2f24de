"""A namespace of the real API server, in which a test plays the kubelet and runs the update script."""

import os
import re
import shutil
import subprocess
from itertools import count

import pytest

from tests.cluster.deployment.test_deployments import DEPLOY
from tests.cluster.processes import WAIT_SECONDS, wait_for
from tests.kubernetes import PROGRAMS

NEEDS_KUBERNETES = pytest.mark.skipif(
    not (all(map(shutil.which, PROGRAMS)) or os.environ.get("MAKOREDIS_REQUIRE_KUBERNETES")),
    reason=f"needs these on the PATH: {', '.join(PROGRAMS)}",
)
MANIFEST = DEPLOY / "kubernetes.yml"
NAMES = (f"test-{number}" for number in count())


def _is_ready(pod):
    conditions = pod["status"].get("conditions", ())
    return any(each["status"] == "True" for each in conditions) and "deletionTimestamp" not in pod["metadata"]


class Namespace:
    def __init__(self, plane, folder, release):
        self.plane, self.folder, self.name = plane, folder, next(NAMES)
        self._pods = f"/api/v1/namespaces/{self.name}/pods"
        self._budget = f"/apis/policy/v1/namespaces/{self.name}/poddisruptionbudgets/{release}"
        self._scripts = []
        assert plane.request("POST", "/api/v1/namespaces", {"metadata": {"name": self.name}})

    def kubectl(self, *words):
        return self.plane.kubectl("-n", self.name, *words)

    def manifest(self, image="makoredis", replicas=3, maxmemory="1gb"):
        text = MANIFEST.read_text().replace("image: makoredis", f"image: {image}")
        text = re.sub(r'maxmemory: "\w+"', f"maxmemory: {maxmemory}", text)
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

    def roll_out(self, *words):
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
        names, taken, script = list(self.pods()), {}, self.update(*words)
        wait_for(has_ended, "the script has ended", 4 * WAIT_SECONDS)
        assert script.returncode == 0, self.output()
        return list(taken.values())

    def output(self):
        return (self.folder / "output").read_text()

    def close(self):
        for script in self._scripts:
            script.kill()
            script.wait()
