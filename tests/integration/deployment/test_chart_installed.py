"""Helm installs the chart into a real control plane, and the pods that Kubernetes creates are run."""

import json

import pytest

from tests.support.conda import program
from tests.support.deployment.clients import (
    connect_with_mqtt,
    declare_with_amqp,
    produce_with_kafka,
)
from tests.support.deployment.containers import Container, Network, attempt
from tests.support.deployment.kubernetes import Namespace, control_plane
from tests.support.deployment.pods import ASSIGNED, Pods, content_of
from tests.support.processes.node_processes import until
from tests.support.s3_server import PACKAGE, PASSWORD, USER

SMALL = {"disk.reserve.bytes": 67_108_864, "journal.file.bytes": "4MiB"}
NODES_ONLY = {"settings": SMALL, "console": {"enabled": False}}
CA = "/etc/streamlog/tls/ca.crt"
READ = "consume t --from start --exit"


@pytest.fixture(scope="module")
def kubeconfig(tmp_path_factory):
    with control_plane(tmp_path_factory.mktemp("kubernetes")) as path:
        yield path


@pytest.fixture
def namespace(kubeconfig):
    yield (created := Namespace(kubeconfig))
    # A load balancer holds random node ports, which a later test may ask for.
    created.kubectl("delete", "services", "--all", "--wait=false")


@pytest.fixture
def network(tmp_path):
    with Network(tmp_path) as made:
        yield made


@pytest.fixture
def pods(namespace, network):
    return Pods(namespace, network)


def install_with_a_record(namespace, pods, values):
    namespace.install(values)
    pods.settle()
    pods["streamlog-1"].streamlog("topic create t")
    pods["streamlog-1"].streamlog("produce t", "first\n")


def secret(namespace, name):
    return content_of(namespace.get(f"secret/streamlog-{name}"))


def node_ids(pods):
    nodes = json.loads(pods["streamlog-1"].streamlog("node list -o json"))
    return sorted(each["node"] for each in nodes if each["condition"] != "removed")


def test_one_install_gives_a_secured_cluster_of_three(namespace, pods):
    """The chart's default values are used. An upgrade then keeps the password and the CAs."""
    install_with_a_record(namespace, pods, {})
    node, password = pods["streamlog-2"], secret(namespace, "admin")["password"]
    assert node_ids(pods) == [1, 2, 3]
    assert node.passes("startupProbe")
    assert node.passes("livenessProbe")
    produce_with_kafka(node.container, "streamlog:9094", CA, password)
    declare_with_amqp(node.container, "streamlog", 5671, CA, password)
    connect_with_mqtt(node.container, "streamlog", (8883, 8084), CA, password)
    assert sorted(node.streamlog(f"{READ} -b streamlog:9092").split()) == ["first", *["kafka"] * 3]
    anonymous = ["env", "-uSTREAMLOG_USER", "-uSTREAMLOG_PASSWORD_FILE", "streamlog", *READ.split()]
    assert "AUTHENTICATION_REQUIRED" in attempt([*node.container.prefix, *anonymous]).stderr
    assert "peer-ca" not in node.container.run("ls", "/etc/streamlog")
    console = f"https://streamlog-console.{namespace.name}.svc.cluster.local:8080"
    assert 'type="password"' in node.container.run("curl", "-L", "--cacert", CA, console)
    until(
        lambda: namespace.get("pdb/streamlog")["status"]["disruptionsAllowed"] == 1,
        "the budget allows one node to be evicted",
    )

    before = {name: secret(namespace, name) for name in ("admin", "ca", "peer-ca", "node-tls")}
    namespace.install({})
    assert [name for name in before if secret(namespace, name) != before[name]] == ["node-tls"]
    assert namespace.get("statefulset/streamlog")["metadata"]["generation"] == 1


@pytest.mark.exhaustive
def test_upgrades_that_would_break_the_cluster_change_nothing(namespace):
    hosts = [f"node-{n}.example.com" for n in range(4)]
    values = {
        "replicas": 4,
        "external": {"enabled": True, "hosts": hosts, "sourceRanges": ["192.0.2.0/24"]},
        "backup": {"enabled": True, "location": "s3://bucket/prefix", "storeSecret": "store"},
        "monitoring": {"dashboard": True},
    }
    namespace.install(values)
    for change, error in (
        ({"replicas": 3}, "replicas would fall from 4 to 3"),
        ({"storage": {"size": "1Ti"}}, "storage cannot change"),
        ({"tls": {"certManager": {"enabled": True}}}, "tls.certManager must stay"),
    ):
        assert error in namespace.try_install(values | change).stderr
    namespace.kubectl("delete", "secret/streamlog-peer-ca")
    assert "streamlog-peer-ca is missing" in namespace.try_install(values).stderr
    assert namespace.get("statefulset/streamlog")["metadata"]["generation"] == 1


@pytest.mark.exhaustive
def test_outside_clients_reach_every_node(namespace, network, pods, tmp_path):
    external = {"enabled": True, "type": "NodePort", "hosts": ["127.0.0.1"] * 3}
    install_with_a_record(namespace, pods, NODES_ONLY | {"external": external})
    for number in (1, 2, 3):
        service = namespace.get(f"service/streamlog-{number}-external")
        (pod,) = pods.behind(service)
        for port in service["spec"]["ports"]:
            network.publish(port["nodePort"], f"{pod.address}:{pod.ports[port['targetPort']]}")
    (tmp_path / "ca.crt").write_text(secret(namespace, "node-tls")["ca.crt"])
    password = secret(namespace, "admin")["password"]
    (tmp_path / "password").touch(0o600)
    (tmp_path / "password").write_text(password)
    login = {
        "STREAMLOG_USER": "admin",
        "STREAMLOG_PASSWORD_FILE": "/password",
        "STREAMLOG_CA_FILE": CA,
    }
    files = [(tmp_path / "ca.crt", CA, True), (tmp_path / "password", "/password", True)]
    client = Container(network, network.outside, 0, login, files)
    produce_with_kafka(client, "127.0.0.1:31093", CA, password)
    assert len(client.run("streamlog", *READ.split(), "-b", "127.0.0.1:31092").split()) == 4


@pytest.mark.exhaustive
def test_the_gateways_serve_and_nodes_load_renewed_certificates(namespace, pods):
    install_with_a_record(namespace, pods, NODES_ONLY)
    node = pods["streamlog-1"]
    node.streamlog("key create admin --save-to /tmp/key")
    key = node.container.run("cat", "/tmp/key").strip()
    namespace.kubectl("create", "secret", "generic", "sqs-keys", f"--from-literal=keys={key}")
    one = {"enabled": True, "replicas": 1}
    namespace.install(NODES_ONLY | {"registry": one, "sqs": one | {"keysSecret": "sqs-keys"}})
    pods.settle()
    curl = ("curl", "--fail-with-body", "--cacert", CA, "--user")
    login = f"admin:{secret(namespace, 'admin')['password']}"
    assert node.container.run(*curl, login, "https://streamlog-registry:8081/subjects") == "[]"
    signed = (f"{key.split('_')[1]}:{key}", "--aws-sigv4", "aws:amz:us-east-1:sqs")
    create = ("--data", "Action=CreateQueue&QueueName=jobs", "https://streamlog-sqs:9324/")
    assert "/jobs" in node.container.run(*curl, *signed, *create)
    until(lambda: "certificate_reloaded" in node.container.log.read_text(), "it is reloaded")


WRITER = """
import os, time
from streamlog.client.sync import Producer
count = longest = 0
with Producer(os.environ["STREAMLOG_BOOTSTRAP"]) as producer:
    while not os.path.exists("/tmp/stop"):
        start = time.monotonic()
        producer.send("t", b"%d" % count, partition=count % 3)
        count, longest = count + 1, max(longest, time.monotonic() - start)
        time.sleep(0.02)
print("The slowest write took", longest, "s. Records:", count)
"""


@pytest.mark.exhaustive
def test_a_changed_setting_restarts_the_nodes_while_a_client_writes(namespace, network, pods):
    install_with_a_record(namespace, pods, NODES_ONLY)
    old = list(pods.values())
    container = pods["streamlog-1"].container
    _, elsewhere = network.add_host()
    with (network.folder / "writer.log").open("w") as log:
        writer = network.spawn([*elsewhere, *container.sandbox, "python", "-c", WRITER], stdout=log)
    namespace.install(NODES_ONLY | {"settings": SMALL | {"default.partitions": 5}})
    pods.settle()
    assert [pod.container.process.returncode for pod in old] == [0, 0, 0]
    container.run("touch", "/tmp/stop")
    assert writer.wait(120) == 0
    print(report := (network.folder / "writer.log").read_text())
    written = ["first", *map(str, range(int(report.split()[-1])))]
    assert sorted(pods["streamlog-1"].streamlog(READ).split()) == sorted(written)


@pytest.mark.exhaustive
def test_scaling_up_and_down_restarts_no_other_node(namespace, pods):
    install_with_a_record(namespace, pods, NODES_ONLY)
    node = pods["streamlog-1"]
    namespace.install(NODES_ONLY | {"replicas": 4})
    pods.settle()
    for command in ("cluster rebalance --yes", "node drain 4", "node remove 4 --yes"):
        node.streamlog(command)
    namespace.install(NODES_ONLY | {"scaleDownTo": 3})
    namespace.kubectl("delete", "pvc/data-streamlog-4")
    pods.settle()
    namespace.install(NODES_ONLY | {"replicas": 4, "nodeIds": {"4": 104}})
    pods.settle()
    assert node_ids(pods) == [1, 2, 3, 104]
    assert pods["streamlog-1"] is node
    assert node.streamlog(READ) == "first\n"


@pytest.mark.exhaustive
def test_a_pod_that_lost_its_volume_returns_under_a_new_id(namespace, pods):
    install_with_a_record(namespace, pods, NODES_ONLY)
    namespace.install(NODES_ONLY | {"nodeIds": {"1": 101}})
    namespace.kubectl("delete", "pvc/data-streamlog-1")
    namespace.kubectl("delete", "pod/streamlog-1")
    pods.settle()
    pods["streamlog-2"].streamlog("node replace 1 --with 101 --yes")
    assert node_ids(pods) == [2, 3, 101]
    pods["streamlog-3"].container.stop()
    pods["streamlog-1"].streamlog("topic create other")
    assert pods["streamlog-1"].streamlog(READ) == "first\n"


@pytest.mark.exhaustive
def test_the_data_outlives_new_volume_sizes_and_new_cas(namespace, pods):
    install_with_a_record(namespace, pods, NODES_ONLY)
    node, larger = pods["streamlog-1"], NODES_ONLY | {"storage": {"size": "50Gi"}}
    namespace.kubectl("delete", "statefulset/streamlog", "--cascade=orphan")
    namespace.install(larger)
    pods.settle()
    assert pods["streamlog-1"] is node

    namespace.uninstall()
    until(lambda: not namespace.get("pods")["items"], "the pods are deleted")
    namespace.kubectl("delete", "secret", "streamlog-ca", "streamlog-peer-ca")
    namespace.install(larger)
    pods.settle()
    assert pods["streamlog-1"].streamlog(READ) == "first\n"


def start_store(namespace, network):
    """Start MinIO in the private network, and describe it in the Secret `store`."""
    (network.folder / "objects/bucket").mkdir(parents=True)
    address, inside = network.add_host()
    settings = [f"MINIO_ROOT_USER={USER}", f"MINIO_ROOT_PASSWORD={PASSWORD}"]
    settings += [f"HOME={network.folder}", "MINIO_UPDATE=off", "MINIO_BROWSER=off"]
    server = [program(PACKAGE, "minio"), "server", "--quiet", f"--address={address}:9000"]
    network.spawn([*inside, "env", "-i", *settings, *server, network.folder / "objects"])
    url = f"http://{address}:9000"
    check = [*inside, "curl", "--fail", "--noproxy", "*", f"{url}/minio/health/cluster"]
    until(lambda: attempt(check).returncode == 0, "MinIO is ready")
    variables = {
        "ENDPOINT_URL": url,
        "ACCESS_KEY_ID": USER,
        "SECRET_ACCESS_KEY": PASSWORD,
        "REGION": "us-east-1",
    }
    options = [f"--from-literal=AWS_{name}={value}" for name, value in variables.items()]
    namespace.kubectl("create", "secret", "generic", "store", *options)
    return {"location": "s3://bucket/prefix", "storeSecret": "store"}


def create_claim(namespace, network):
    spec = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}}
    claim = {"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": {"name": "backups"}}
    (network.folder / "claim.json").write_text(json.dumps(claim | {"spec": spec}))
    namespace.kubectl("create", "-f", network.folder / "claim.json")
    return {"location": "/backups", "existingClaim": "backups"}


@pytest.mark.exhaustive
@pytest.mark.parametrize("prepare", [start_store, create_claim])
def test_the_scheduled_backup_succeeds(namespace, network, pods, prepare):
    backup = {"enabled": True} | prepare(namespace, network)
    install_with_a_record(namespace, pods, NODES_ONLY | {"backup": backup})
    namespace.kubectl("create", "job", "now", "--from=cronjob/streamlog-backup")
    until(lambda: len(namespace.get("pods")["items"]) == 4, "the Job has a pod")
    pods.settle()
    (job,) = (pod.container for name, pod in pods.items() if name.startswith("now-"))
    assert job.process.wait(120) == 0, job.log.read_text()
    job.run("streamlog", "backup", "verify", backup["location"])


@pytest.mark.exhaustive
def test_pods_work_with_ipv6_an_arbitrary_user_and_a_shared_folder(namespace, tmp_path):
    with Network(tmp_path, ipv6=True) as network:
        claim, one = (
            create_claim(namespace, network)["existingClaim"],
            {"enabled": True, "replicas": 1},
        )
        values = {
            "ipv6": True,
            "podSecurityContext": dict.fromkeys(ASSIGNED),
            "settings": SMALL | {"remote.storage.location": "/shared/tiers"},
            "extraVolumes": [{"name": "shared", "persistentVolumeClaim": {"claimName": claim}}],
            "extraVolumeMounts": [{"name": "shared", "mountPath": "/shared"}],
            "registry": one,
            "pubsub": one,
        }
        install_with_a_record(namespace, pods := Pods(namespace, network), values)
        node, password = pods["streamlog-2"], secret(namespace, "admin")["password"]
        assert node.container.run("id", "-u").strip() == str(ASSIGNED["runAsUser"])
        produce_with_kafka(node.container, "streamlog:9094", CA, password)
        declare_with_amqp(node.container, "streamlog", 5671, CA, password)
        assert len(node.streamlog(READ).split()) == 4
        console = f"https://streamlog-console.{namespace.name}.svc.cluster.local:8080"
        assert 'type="password"' in node.container.run("curl", "-L", "--cacert", CA, console)
        node.streamlog("topic create old --set remote.storage.enable=true")
        until(lambda: any(tmp_path.glob("*-shared/tiers/**/catalog*")), "a catalog is stored")


@pytest.mark.exhaustive
def test_the_nodes_reach_the_store_of_tiered_topics(namespace, network, pods):
    settings = {"remote.storage.location": start_store(namespace, network)["location"]}
    install_with_a_record(
        namespace, pods, NODES_ONLY | {"settings": settings, "storeSecret": "store"}
    )
    pods["streamlog-1"].streamlog("topic create old --set remote.storage.enable=true")
    until(lambda: any((network.folder / "objects/bucket").rglob("catalog*")), "a catalog is stored")
