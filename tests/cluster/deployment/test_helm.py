"""The Helm chart: against a real API server, and its pods' command lines and files as processes. No container runs."""

import json
import os
import shutil
import subprocess
import sys
from base64 import b64decode

import pytest
import redis
import yaml

from makoredis.version import VERSION
from tests.cluster.deployment.namespace import NEEDS_KUBERNETES
from tests.cluster.deployment.test_deployments import DEPLOY, _hosts, _start
from tests.cluster.operations.test_health import _get
from tests.cluster.processes import WAIT_SECONDS, Commands, wait_for
from tests.cluster.release import LAST_RELEASE
from tests.cluster.upgrades.test_release import sources_of
from tests.small_s3 import SmallS3
from tools.gen_kubernetes import CHART, MANIFESTS, manifest
from tools.ports import free_ports

pytestmark = NEEDS_KUBERNETES
RELEASE = "shop"
EVERYTHING = "tls.enabled=true,sentinel.enabled=true,sentinel.masterName=mymaster,archive.place=s3://bucket/prod"
MONITORED = "prometheus.podMonitor=true,prometheus.rules=true,prometheus.labels.release=main"
NAMED = "auth.existingSecret=own,tls.existingSecret=own,archive.existingSecret=own"
COMMON = (
    "commonLabels.team=a,podLabels.tier=b,podAnnotations.note=c,priorityClassName=high,imagePullPolicy=Always,"
    "serviceAccount.create=true,serviceAccount.annotations.role=d,service.type=LoadBalancer,service.annotations.e=f,"
    "networkPolicy.enabled=true,networkPolicy.monitoring[0].podSelector.matchLabels.app=prometheus,"
    "extraEnv[0].name=G,extraEnv[0].value=h,extraEnvFrom[0].secretRef.name=i,extraVolumes[0].name=j,"
    "extraVolumes[0].secret.secretName=j,extraVolumeMounts[0].name=j,extraVolumeMounts[0].mountPath=/j,"
    "extraContainers[0].name=k,extraContainers[0].image=k,extraInitContainers[0].name=l,extraInitContainers[0].image=l,"
    "affinity.podAffinity.requiredDuringSchedulingIgnoredDuringExecution[0].topologyKey=rack,"
    "podSecurityContext.runAsUser=null,podSecurityContext.fsGroup=2000"
)


def helm(*words, space=None, fails=False):
    environment = space.plane.environment | {"HELM_NAMESPACE": space.name} if space else os.environ
    done = subprocess.run(["helm", *map(str, words)], env=environment, capture_output=True, text=True, timeout=120)
    assert bool(done.returncode) == fails, done.stderr
    return done.stderr if fails else done.stdout


def rendered(values, space=None, chart=CHART):
    """Only a rendering that asks the server of a `space` has generated Secrets."""
    words = ("--set", values, *["--dry-run=server"] * bool(space))
    objects = yaml.safe_load_all(helm("template", RELEASE, chart, *words, space=space))
    return {(each["kind"], each["metadata"]["name"]): each for each in objects if each}


def configuration(values):
    return yaml.safe_load(rendered(values)["Secret", f"{RELEASE}-configuration"]["stringData"]["makoredis.yml"])


def secrets_of(space):
    items = json.loads(space.kubectl("get", "secrets", "-l", "owner!=helm", "-o", "json"))["items"]
    return {(each["metadata"]["name"], key): value for each in items for key, value in each["data"].items()}


def test_the_manifests_are_generated_from_the_chart():
    assert {yaml.safe_load((CHART / "Chart.yaml").read_text())[key] for key in ("version", "appVersion")} == {VERSION}
    for path, source in MANIFESTS.items():
        assert path.read_text() == manifest(*source), "run `make manifests`"


@pytest.mark.parametrize(("memory", "megabytes"), [("1Gi", 1024), ("1.5Gi", 1536), ("3000Mi", 3000), ("256Gi", 2**18)])
def test_maxmemory_leaves_the_room_that_the_manual_asks_for(memory, megabytes):
    parameters = configuration(f"resources.memory={memory}")["parameters"]
    data, clients = (int(parameters[name].removesuffix("mb")) for name in ("maxmemory", "maxmemory-clients"))
    assert 0.85 * megabytes < 1.3 * data + clients + 512 < megabytes


def test_parameters_override_the_charts_and_stay_text():
    values = r"parameters.maxmemory=1000000000,parameters.notify-keyspace-events=,sentinel.masterName=#a:"
    parameters = configuration(values)["parameters"]
    assert (parameters["maxmemory"], parameters["notify-keyspace-events"]) == (10**9, "")
    assert parameters["sentinel-master-name"] == "#a:"


@pytest.mark.parametrize(
    "value",
    [
        "replicas=2",
        "replica=5",
        "resources.memory=4G",
        "tls.enable=true",
        "parameters.requirepass=open",
        "sentinel.masterName=my master",
    ],
)
def test_the_schema_refuses_a_wrong_value(value):
    assert "schema" in helm("template", RELEASE, CHART, "--set", value, fails=True)


def test_named_secrets_are_the_only_ones_with_credentials():
    objects = rendered(f"{EVERYTHING},{NAMED},{COMMON}")
    assert [list(each["stringData"]) for (kind, _), each in objects.items() if kind == "Secret"] == [["makoredis.yml"]]
    validator = pytest.importorskip("kubernetes_validate.utils")
    for each in objects.values():
        validator.validate(each, validator.latest_version(), strict=True)


def test_a_rendering_without_a_server_generates_no_secret():
    objects = rendered(EVERYTHING)
    assert {name for kind, name in objects if kind == "Secret"} == {"shop-configuration", "shop-archive-s3"}
    assert helm("template", RELEASE, CHART, "--set", EVERYTHING).count("so it generates none") == 3


@pytest.mark.parametrize("place", ["", "s3://bucket/prod"])
def test_the_nodes_expect_the_archive_that_the_chart_runs(place):
    text = helm("template", RELEASE, CHART, "--set", f"archive.place={place}")
    assert ("--archive-expected" in text) == bool(place)


def test_common_values_reach_their_objects():
    objects = rendered(f"{EVERYTHING},{COMMON}")
    assert all(each["metadata"]["labels"]["team"] == "a" for (kind, _), each in objects.items() if kind != "ConfigMap")
    assert objects["Service", "shop-clients"]["spec"]["type"] == "LoadBalancer"
    assert objects["ServiceAccount", RELEASE]["metadata"]["annotations"] == {"role": "d"}
    pods = [objects[key]["spec"]["template"] for key in (("StatefulSet", RELEASE), ("Deployment", "shop-archive"))]
    for metadata, spec in ((pod["metadata"], pod["spec"]) for pod in pods):
        assert (metadata["labels"]["tier"], metadata["annotations"]["note"]) == ("b", "c")
        assert (spec["serviceAccountName"], spec["priorityClassName"]) == (RELEASE, "high")
        assert spec["securityContext"]["fsGroup"] == 2000 and "runAsUser" not in spec["securityContext"]
        assert {"name": "G", "value": "h"} in spec["containers"][0]["env"]
        mounted = {each["name"] for each in spec["containers"][0]["volumeMounts"]}
        assert "j" in mounted and mounted - {"data"} == {each["name"] for each in spec["volumes"]}
    assert pods[0]["spec"]["affinity"].keys() == {"podAffinity", "podAntiAffinity"}
    assert [each["name"] for each in pods[0]["spec"]["initContainers"] + pods[0]["spec"]["containers"][1:]] == [*"lk"]


def parent_of(chart, folder, *entries):
    """Writes an application's chart that depends on a chart, once for each entry."""
    shutil.copytree(chart, folder / "charts/makoredis")
    listed = [{"name": "makoredis", "version": "*", **entry} for entry in entries]
    own = {"apiVersion": "v2", "name": "shop", "version": "1.0.0", "dependencies": listed}
    (folder / "Chart.yaml").write_text(yaml.safe_dump(own))
    return folder


def test_each_alias_of_a_dependency_is_a_cluster_that_selects_only_its_own_pods(tmp_path):
    entries = [{"alias": alias, "condition": f"{alias}.enabled"} for alias in ("cache", "job_Queue", "unused")]
    objects = rendered("cache.enabled=true,unused.enabled=false", chart=parent_of(CHART, tmp_path, *entries))
    names = {name for kind, name in objects if kind == "StatefulSet"}
    assert names == {"shop-cache", "shop-job-queue"} and all(name != RELEASE for _, name in objects)
    pods = {name: objects["StatefulSet", name]["spec"]["template"]["metadata"]["labels"] for name in names}
    assert not any("app" in labels for labels in pods.values())
    for name in names:
        selector = objects["Service", f"{name}-clients"]["spec"]["selector"]
        assert [each for each in names if selector.items() <= pods[each].items()] == [name]


def test_a_restricted_namespace_admits_all_pods(space):
    space.plane.kubectl("label", "namespace", space.name, "pod-security.kubernetes.io/enforce=restricted")
    helm("install", RELEASE, CHART, "--set", EVERYTHING, space=space)
    wait_for(lambda: len(space.pods()) == 3, "the nodes' pods are admitted")
    archiver = json.loads(space.kubectl("get", "deployment", "shop-archive", "-o", "jsonpath={.spec.template}"))
    archiver["metadata"]["name"] = "archiver"
    assert space.plane.request("POST", f"/api/v1/namespaces/{space.name}/pods", archiver)


@pytest.mark.parametrize(
    "reuse", ["--reuse-values", pytest.param("--reset-then-reuse-values", marks=pytest.mark.release)]
)
def test_an_upgrade_from_the_last_release_keeps_the_volumes_and_the_secrets(space, tmp_path_factory, reuse):
    def kept():
        found = json.loads(space.kubectl("get", "statefulsets,pvc,pods", "-o", "json"))["items"]
        return secrets_of(space), {each["metadata"]["uid"] for each in found}

    old = sources_of(LAST_RELEASE, tmp_path_factory) / "conf/helm/makoredis"
    helm("install", RELEASE, old, "--set", EVERYTHING, space=space)
    space.run_all(3)
    before = kept()
    helm("upgrade", RELEASE, CHART, reuse, "--set", "image=new", space=space)
    assert kept() == before
    selector = json.loads(space.kubectl("get", "service", "shop-clients", "-o", "jsonpath={.spec.selector}"))
    selected = space.kubectl("get", "pods", "-o", "name", "-l", ",".join(map("=".join, selector.items())))
    assert len(selected.split()) == 3, "the old pods serve until they are restarted"
    assert space.kubectl("get", "sts", RELEASE, "-o", "jsonpath={.spec.template.spec.securityContext.fsGroup}") == "999"


def test_a_cluster_with_the_releases_name_is_not_replaced_by_one_with_another(space, tmp_path):
    parent = parent_of(CHART, tmp_path / "parent", {})
    helm("install", RELEASE, parent, "--set", f"makoredis.fullnameOverride={RELEASE}", space=space)
    assert "set fullnameOverride to shop" in helm("upgrade", RELEASE, parent, "--reset-values", space=space, fails=True)
    renamed = ("upgrade", RELEASE, CHART, "--reset-values", "--set", "fullnameOverride=other")
    assert "set fullnameOverride to shop" in helm(*renamed, space=space, fails=True)


def define_prometheus_objects(plane):
    for kind in ("PodMonitor", "PrometheusRule"):
        schema = {"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": True}}
        spec = {"group": "monitoring.coreos.com", "scope": "Namespaced"}
        spec["names"] = {"kind": kind, "plural": f"{kind.lower()}s"}
        spec["versions"] = [{"name": "v1", "served": True, "storage": True, "schema": schema}]
        definition = {"metadata": {"name": f"{kind.lower()}s.monitoring.coreos.com"}, "spec": spec}
        assert plane.request("POST", "/apis/apiextensions.k8s.io/v1/customresourcedefinitions", definition)
    plane.kubectl("wait", "--for=condition=established", "crd", "--all")


def test_install_upgrade_and_rollback_keep_the_secrets_and_take_one_pod_at_a_time(space):
    define_prometheus_objects(space.plane)
    install = ("install", RELEASE, CHART, "--set", f"{EVERYTHING},{MONITORED}")
    notes = helm(*install, space=space)
    space.run_all(3)
    first, names = secrets_of(space), sorted(space.pods())
    command = next(line for line in notes.splitlines() if ".data.password" in line)
    password = subprocess.check_output(command, shell=True, env=space.plane.environment)
    assert password == b64decode(first[RELEASE, "password"]) != b64decode(first[RELEASE, "masterauth"])
    rules = json.loads(space.kubectl("get", "prometheusrule", RELEASE, "-o", "jsonpath={.spec}"))
    assert rules == yaml.safe_load((DEPLOY / "alerts.yml").read_text())
    assert RELEASE in space.kubectl("get", "podmonitors", "-l", "release=main")

    helm("upgrade", RELEASE, CHART, "--reuse-values", "--set", "image=new", space=space)
    assert secrets_of(space) == first and set(space.pods().values()) == {("makoredis", True)}
    assert sorted(space.roll_out("-r", RELEASE)) == names and set(space.pods().values()) == {("new", True)}
    helm("rollback", RELEASE, space=space)
    assert sorted(space.roll_out("-r", RELEASE)) == names and set(space.pods().values()) == {("makoredis", True)}

    helm("uninstall", RELEASE, space=space)
    helm(*install, space=space)
    assert secrets_of(space) == first, "the volumes have outlasted the release"


def test_a_rollback_brings_no_replaced_secret_back(space):
    helm("install", RELEASE, CHART, "--set", EVERYTHING, space=space)
    for suffix, key in ("", "password"), ("", "masterauth"), ("-tls", "tls.crt"), ("-archive", "key"):
        space.kubectl("patch", "secret", RELEASE + suffix, "-p", json.dumps({"stringData": {key: "replaced"}}))
    replaced = secrets_of(space)
    helm("upgrade", RELEASE, CHART, "--reuse-values", "--set", "parameters.timeout=60", space=space)
    assert {key for (_, key), _ in secrets_of(space).items() - replaced.items()} == {"makoredis.yml"}
    helm("rollback", RELEASE, space=space)
    assert secrets_of(space) == replaced


def test_new_credentials_restart_the_archiver(space):
    def template():
        return space.kubectl("get", "deployment", f"{RELEASE}-archive", "-o", "jsonpath={.spec.template}")

    helm("install", RELEASE, CHART, "--set", "archive.place=s3://bucket/prod", space=space)
    first = template()
    helm("upgrade", RELEASE, CHART, "--reuse-values", "--set", "archive.secretAccessKey=new", space=space)
    assert b64decode(secrets_of(space)[f"{RELEASE}-archive-s3", "AWS_SECRET_ACCESS_KEY"]) == b"new"
    assert template() != first


def test_a_name_that_is_taken_is_refused(space):
    assert "must differ" in helm("install", RELEASE, CHART, "--set", f"serviceName={RELEASE}", space=space, fails=True)
    space.kubectl("create", "secret", "generic", RELEASE, "--from-literal=password=of-an-application")
    assert "give the release another name" in helm("install", RELEASE, CHART, space=space, fails=True)


def test_no_upgrade_or_rollback_takes_two_pods_away(space):
    def replicas():
        return int(space.kubectl("get", "statefulset", RELEASE, "-o", "jsonpath={.spec.replicas}"))

    helm("install", RELEASE, CHART, space=space)
    helm("upgrade", RELEASE, CHART, "--set", "replicas=5", space=space)
    assert "set replicas to 4 first" in helm("upgrade", RELEASE, CHART, "--set", "replicas=3", space=space, fails=True)
    for _ in range(2):
        assert "too-many-pods-to-roll-back-to-3" in helm("rollback", RELEASE, 1, space=space, fails=True)
    assert replicas() == 5
    helm("rollback", RELEASE, 2, space=space)  # Helm takes the refused one for pending
    helm("upgrade", RELEASE, CHART, "--set", "replicas=4", space=space)
    helm("rollback", RELEASE, 1, space=space)
    assert replicas() == 3


def mount(objects, folder):
    """Writes the Secrets' files. Returns what stands for each path of the containers."""
    places = {f"/{name}/": f"{folder}/{name}/" for name in ("conf", "tls", "secret")}
    for path, suffix in ("/conf/", ""), ("/conf/", "-configuration"), ("/tls/", "-tls"), ("/secret/", "-archive"):
        place, name = places[path], RELEASE + suffix
        os.makedirs(place, exist_ok=True)
        secret = objects.get(("Secret", name), {"data": {}})
        texts = secret.get("stringData") or {key: b64decode(data).decode() for key, data in secret["data"].items()}
        for key, text in texts.items():
            for old, new in places.items():
                text = text.replace(f" {old}", f" {new}").replace(f'"{old}', f'"{new}')
            (folder / place / key).write_text(text)
    return places


def start(objects, places, pods, ports, chosen):
    """Starts some of the pods, and waits until they are ready. `ports` has those for Sentinel clients and peers."""
    (container,) = objects["StatefulSet", RELEASE]["spec"]["template"]["spec"]["containers"]
    names = {f"{RELEASE}-{at}.{RELEASE}": pod.host for at, pod in enumerate(pods)} | places
    names |= {"26379": str(ports[0]), "16380": str(ports[1]), "$(ZONE)": ""}
    names[f"={RELEASE}:6380"] = "=" + ",".join(pod.address for pod in pods)
    for pod in chosen:
        _start(pod, container["args"], names | {f"$(POD_NAME).{RELEASE}.$(POD_NAMESPACE).svc": pod.host})
    for pod in chosen:
        wait_for(lambda pod=pod: _get(pod.http_port, "/ready", pod.host)[0] == 200, "the pod is ready")


@pytest.mark.release
def test_tls_is_turned_on_in_a_running_cluster(tmp_path, space):
    steps = ["tls.enabled=false", "tls.enabled=true,parameters.tls-cluster=optional", "tls.enabled=true"]
    kept = rendered(steps[-1], space)
    with Commands(tmp_path) as commands:
        pods = _hosts(commands, 3, kept["Secret", RELEASE]["stringData"]["password"])
        for values in steps:
            objects = rendered(values, space) | {("Secret", f"{RELEASE}-tls"): kept["Secret", f"{RELEASE}-tls"]}
            for key in ("password", "masterauth"):
                objects["Secret", RELEASE]["stringData"][key] = kept["Secret", RELEASE]["stringData"][key]
            places = mount(objects, tmp_path)
            for chosen in [pods] if values == steps[0] else [[pod] for pod in pods]:
                chosen[0].kill()
                start(objects, places, pods, (0, pods[0].port + 10000), chosen)
            tls = {} if values == steps[0] else {"ssl": True, "ssl_ca_certs": f"{places['/tls/']}ca.crt"}
            assert pods[0].client(**tls, ssl_check_hostname=False).incr("steps") == steps.index(values) + 1


def test_the_pods_serve_with_tls_and_sentinel_and_the_archiver_runs(tmp_path, space):
    objects = rendered(EVERYTHING, space)
    places, password = mount(objects, tmp_path), objects["Secret", RELEASE]["stringData"]["password"]
    (archiver,) = objects["Deployment", f"{RELEASE}-archive"]["spec"]["template"]["spec"]["containers"]
    tls = {"ssl": True, "ssl_ca_certs": f"{places['/tls/']}ca.crt"}
    with Commands(tmp_path) as commands, SmallS3() as bucket:
        pods, ports = _hosts(commands, 3, password), free_ports(2)
        start(objects, places, pods, ports, pods)
        assert pods[0].client(**tls).set("key", "value")
        with pytest.raises(redis.ConnectionError):
            pods[0].client().ping()
        sentinel = redis.Redis(pods[0].host, ports[0], **tls)
        assert sentinel.sentinel_get_master_addr_by_name("mymaster", return_responses=True)[1] == pods[0].port

        local = {f"--host={RELEASE}-clients": f"--host={pods[1].host}", "--port=6379": f"--port={pods[1].port}"}
        words = [local.get(word, word).replace("=/", f"={tmp_path}/") for word in archiver["args"]]
        variables = {each["name"]: each.get("value", "any") for each in archiver["env"]}
        variables["AWS_SESSION_TOKEN"] = bucket.token
        variables |= {"MAKOREDIS_PASSWORD": password, "AWS_ENDPOINT_URL": f"http://127.0.0.1:{bucket.port}"}
        with subprocess.Popen([sys.executable, "-m", "makoredis.admin.ctl.makoctl", *words], env=variables) as process:
            try:
                wait_for(lambda: len(bucket.objects) > 2, "the archive has a backup", 2 * WAIT_SECONDS)
            finally:
                process.kill()
