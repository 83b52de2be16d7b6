"""What Helm renders from the chart, and which values it refuses."""

import json

import pytest
import yaml

from tests.support.deployment.containers import ROOT
from tests.support.deployment.kubernetes import CHART, helm

BACKUP = {"enabled": True, "location": "s3://bucket/prefix", "storeSecret": "store"}


def render(values):
    done = helm("template", "streamlog", CHART, values=values)
    assert done.returncode == 0, done.stderr
    found = filter(None, yaml.safe_load_all(done.stdout))
    return {f"{each['kind']}/{each['metadata']['name']}": each for each in found}


def specs(objects, kind):
    return [each["spec"] for each in objects.values() if each["kind"] == kind]


@pytest.mark.parametrize(
    ("values", "error"),
    [
        ({"image": {}}, "image.repository is required"),
        ({"replica": 5}, "'replica' not allowed"),
        ({"replicas": 1}, "got 1, want 3"),
        ({"controllers": 5}, "controllers is 5"),
        ({"nodeIds": {"1": 3}}, "Pods 1 and 3 would both have node id 3"),
        ({"storage": {"size": "20GB"}}, "20GB"),
        ({"settings": {"bind": "127.0.0.1:1"}}, "settings cannot contain bind"),
        ({"settings": {"processes": 2}}, "each pod runs one node"),
        ({"settings": {"host.name": "a"}}, "count as one host"),
        ({"image": {"repository": "example.com:5000/s:1.0"}}, "into image.tag"),
        ({"storage": {"size": "1Gi"}}, "at least 3Gi"),
        ({"backup": BACKUP | {"schedule": "daily"}}, "five cron fields"),
        ({"settings": {"remote.storage.location": "/tmp"}}, "the pods share no folder"),
        ({"settings": {"remote.storage.location": "s3://bucket"}}, "needs storeSecret"),
        ({"extraVolumes": [{"name": "tls"}]}, "which is taken"),
        ({"extraVolumeMounts": [{"name": "a", "mountPath": "/a"}]}, "does not have it"),
        ({"backup": {"extraVolumeMounts": [{"name": "a"}]}}, "mountPath"),
        ({"external": {"enabled": True, "hosts": ["a"]}}, "each of the 3 nodes, but it has 1"),
        ({"external": {"enabled": True, "hosts": ["a"] * 3}}, "repeats a host"),
        ({"external": {"hosts": ["a:9192"]}}, "a:9192"),
        ({"tls": {"certManager": {"issuerRef": {"name": "a"}}}}, "has no effect"),
        ({"sqs": {"enabled": True}}, "sqs.keysSecret is required"),
        ({"backup": {"enabled": True}}, "backup.location is required"),
        ({"backup": BACKUP | {"location": "/backups"}}, "needs backup.existingClaim"),
        ({"backup": BACKUP | {"storeSecret": ""}}, "needs backup.storeSecret"),
        ({"backup": BACKUP | {"keep": "30 days"}}, "30 days"),
    ],
)
def test_wrong_values_are_refused(values, error):
    done = helm("template", "streamlog", CHART, values=values)
    assert done.returncode != 0
    assert error in done.stderr


def test_by_default_nothing_is_exposed_and_each_node_needs_its_own_machine():
    objects = render({})
    assert {each.get("type", "ClusterIP") for each in specs(objects, "Service")} == {"ClusterIP"}
    pod = objects["StatefulSet/streamlog"]["spec"]["template"]
    rules = pod["spec"]["affinity"]["podAntiAffinity"]
    (rule,) = rules["requiredDuringSchedulingIgnoredDuringExecution"]
    assert rule["topologyKey"] == "kubernetes.io/hostname"
    assert rule["labelSelector"]["matchLabels"] == pod["metadata"]["labels"]


@pytest.mark.parametrize("issuer", [{}, {"kind": "ClusterIssuer", "name": "company"}])
def test_with_cert_manager_every_secret_has_a_source_and_nothing_is_random(issuer):
    tls = {"certManager": {"enabled": True, "issuerRef": issuer}}
    values = {"tls": tls, "admin": {"existingSecret": "mine"}}
    objects = render(values)
    assert objects == render(values)
    issuers = {each["secretName"]: each["issuerRef"] for each in specs(objects, "Certificate")}
    assert all(each == issuer or f"Issuer/{each['name']}" in objects for each in issuers.values())
    assert issuers["streamlog-peer-ca"] == {"name": "streamlog-self-signed"}
    assert issuers["streamlog-node-tls"] == (issuer or {"name": "streamlog-ca"})
    for workload in specs(objects, "StatefulSet") + specs(objects, "Deployment"):
        volumes = workload["template"]["spec"]["volumes"]
        mounted = {each["secret"]["secretName"] for each in volumes if "secret" in each}
        assert mounted <= {*issuers, "mine"}


def test_monitoring_scrapes_each_node_once_and_has_the_projects_alerts_and_dashboard():
    objects = render({"monitoring": {"serviceMonitor": True, "alerts": True, "dashboard": True}})
    (monitor,) = specs(objects, "ServiceMonitor")
    (service,) = (
        each["spec"]
        for each in objects.values()
        if each["kind"] == "Service"
        and monitor["selector"]["matchLabels"].items() <= each["metadata"]["labels"].items()
    )
    assert monitor["endpoints"][0]["port"] in [port["name"] for port in service["ports"]]
    folder = ROOT / "deploy/monitoring"
    assert specs(objects, "PrometheusRule") == [
        yaml.safe_load((folder / "alerts.yaml").read_text())
    ]
    dashboard = objects["ConfigMap/streamlog-dashboard"]["data"]["streamlog.json"]
    assert json.loads(dashboard) == json.loads((folder / "dashboard.json").read_text())


def test_all_pods_get_the_service_account_the_labels_and_the_placement():
    common = {"serviceAccountName": "s3", "nodeSelector": {"a": "b"}, "tolerations": [{"key": "k"}]}
    objects = render({**common, "podLabels": {"team": "t"}, "backup": BACKUP | {"storeSecret": ""}})
    (job,), (console,), (nodes,) = (
        specs(objects, k) for k in ("CronJob", "Deployment", "StatefulSet")
    )
    for pod in (job["jobTemplate"]["spec"]["template"], console["template"], nodes["template"]):
        assert pod["spec"] | common == pod["spec"]
        assert pod["metadata"]["labels"]["team"] == "t"
    assert "team" not in nodes["selector"]["matchLabels"]  # A selector can never be changed.


def pods_of(objects):
    (job,) = specs(objects, "CronJob")
    workloads = [*specs(objects, "StatefulSet"), *specs(objects, "Deployment")]
    return [each["template"]["spec"] for each in (*workloads, job["jobTemplate"]["spec"])]


@pytest.mark.parametrize("user", [10_001, 1_000_680_000, None])
def test_the_ids_of_all_pods_can_be_changed_or_left_to_the_cluster(user):
    ids = dict.fromkeys(("runAsUser", "runAsGroup", "fsGroup"), user)
    values = {} if user == 10_001 else {"podSecurityContext": ids}
    for pod in pods_of(render({"backup": BACKUP, **values})):
        context = pod["securityContext"]
        assert {key: context[key] for key in ids if key in context} == (ids if user else {})
        assert context["runAsNonRoot"]


def test_each_kind_of_pod_gets_its_own_extra_files_and_variables():
    def extras(name):
        return {
            "extraEnv": [{"name": name, "value": "1"}],
            "extraVolumes": [{"name": name, "emptyDir": {}}],
            "extraVolumeMounts": [{"name": name, "mountPath": "/extra"}],
        }

    values = extras("node") | {"console": extras("console"), "backup": BACKUP | extras("backup")}
    for pod in pods_of(render(values)):
        (container,) = pod["containers"]
        found = container["env"][-1:], pod["volumes"][-1:], container["volumeMounts"][-1:]
        assert found == tuple(extras(container["name"]).values())


def test_with_ipv6_nothing_listens_on_ipv4_alone():
    external = {"enabled": True, "hosts": ["a", "b", "c"]}
    objects = render({"ipv6": True, "external": external})
    assert "0.0.0.0" not in json.dumps(objects)
    before = render({"external": external})["StatefulSet/streamlog"]
    assert objects["StatefulSet/streamlog"] != before, "the nodes restart"


@pytest.mark.parametrize("protocols", [[], ["mqtt-ws", "amqp"]])
def test_only_the_chosen_messaging_protocols_are_exposed(protocols):
    external = {"enabled": True, "type": "NodePort", "hosts": ["a"] * 3, "protocols": protocols}
    ports = render({"external": external})["Service/streamlog-2-external"]["spec"]["ports"]
    found = [(each["targetPort"], each["port"], each["nodePort"]) for each in ports[2:]]
    assert found == ([("amqp", 5671, 31310), ("mqtt-ws", 8084, 31312)] if protocols else [])


def test_the_pubsub_gateway_gets_its_project_and_a_certificate_for_its_names():
    pubsub = {"enabled": True, "project": "shop", "hosts": ["pubsub.example.org"]}
    objects = render({"pubsub": pubsub, "tls": {"certManager": {"enabled": True}}})
    pod = objects["Deployment/streamlog-pubsub"]["spec"]["template"]["spec"]
    assert pod["containers"][0]["command"][1:] == ["gateway", "pubsub"]
    assert {"--bind=0.0.0.0:8085", "--project=shop"} < set(pod["containers"][0]["args"])
    names = {n for each in specs(objects, "Certificate") for n in each.get("dnsNames", ())}
    assert {"streamlog-pubsub", "pubsub.example.org"} < names
