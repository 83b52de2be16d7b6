"""Runs the real Helm, and a real Kubernetes control plane on loopback with its own kubeconfig."""

import json
import secrets
import subprocess
import tempfile
from contextlib import ExitStack, contextmanager
from pathlib import Path

from streamlog.tools.certs.authority import SERVER_USAGES, issue_certificate, make_ca
from tests.support.conda import program
from tests.support.deployment.containers import ROOT, attempt, output_of
from tests.support.processes.node_processes import free_addresses, until

CHART = ROOT / "deploy/chart"
HELM = "kubernetes-helm=4.2.0"
KUBERNETES = "1.34.3"
CONTROLLERS = "statefulset,deployment,replicaset,job,disruption,serviceaccount,garbagecollector,pvc-protection"


def helm(*arguments, values=None, kubeconfig="/dev/null"):
    """Run Helm. Values get an image, unless they name one."""
    command, text = [program(HELM, "helm"), *arguments, f"--kubeconfig={kubeconfig}"], ""
    if values is not None:
        command.append("--values=-")
        text = json.dumps({"image": {"repository": "example.com/streamlog"}} | values)
    # The empty environment keeps a developer's HELM_ variables from naming another cluster.
    with tempfile.TemporaryDirectory() as home:
        return attempt(["env", "-i", f"HOME={home}", *command], text)


def _kubectl(kubeconfig: Path):
    kubectl = program(f"kubernetes-client={KUBERNETES}", "kubectl")
    return [kubectl, f"--kubeconfig={kubeconfig}", f"--cache-dir={kubeconfig.parent / 'cache'}"]


class Namespace:
    """A new namespace that admits only pods that meet the Pod Security Standard "restricted"."""

    def __init__(self, kubeconfig: Path) -> None:
        self.name, self._kubeconfig = f"test-{secrets.token_hex(4)}", kubeconfig
        self.kubectl("create", "namespace", self.name)
        restricted = "pod-security.kubernetes.io/enforce=restricted"
        self.kubectl("label", "namespace", self.name, restricted)

    def kubectl(self, *arguments) -> str:
        return output_of([*_kubectl(self._kubeconfig), "-n", self.name, *arguments])

    def get(self, what: str):
        return json.loads(self.kubectl("get", what, "-o", "json"))

    def try_install(self, values):
        """Install or upgrade the release `streamlog`."""
        arguments = ("upgrade", "--install", "streamlog", CHART, "-n", self.name)
        return helm(*arguments, values=values, kubeconfig=self._kubeconfig)

    def install(self, values) -> None:
        done = self.try_install(values)
        assert done.returncode == 0, done.stderr

    def uninstall(self) -> None:
        done = helm("uninstall", "streamlog", "-n", self.name, kubeconfig=self._kubeconfig)
        assert done.returncode == 0, done.stderr


def _write_credentials(folder: Path, address: str) -> Path:
    ca, token = make_ca(), secrets.token_hex()
    server = issue_certificate(ca, "kube-apiserver", SERVER_USAGES, hosts=["127.0.0.1"])
    (folder / "ca.crt").write_bytes(ca.certificate_pem)
    (folder / "server.crt").write_bytes(server.certificate_pem)
    (folder / "server.key").write_bytes(server.key_pem)
    (folder / "tokens.csv").write_text(f"{token},test,test,system:masters\n")
    cluster = {"server": f"https://{address}", "certificate-authority": "ca.crt"}
    content = {
        "clusters": [{"name": "test", "cluster": cluster}],
        "users": [{"name": "test", "user": {"token": token}}],
        "contexts": [{"name": "test", "context": {"cluster": "test", "user": "test"}}],
        "current-context": "test",
    }
    (folder / "kubeconfig").write_text(json.dumps(content))
    return folder / "kubeconfig"


@contextmanager
def control_plane(folder: Path):
    """Start etcd, the API server and the controllers of workloads, and yield the kubeconfig."""
    etcd = program("etcd=3.4.16", "etcd")
    api_server = program(f"kubernetes-server={KUBERNETES}", "kube-apiserver")
    store, peers, api = free_addresses(3)
    kubeconfig = _write_credentials(folder, api)
    with ExitStack() as stack:

        def start(path: Path, *options: str) -> None:
            log = stack.enter_context((folder / f"{path.name}.log").open("w"))
            process = subprocess.Popen([path, *options], cwd=folder, env={}, stdout=log, stderr=log)
            stack.callback(stack.enter_context(process).kill)

        start(
            etcd,
            f"--listen-client-urls=http://{store}",
            f"--advertise-client-urls=http://{store}",
            f"--listen-peer-urls=http://{peers}",
            f"--initial-advertise-peer-urls=http://{peers}",
            f"--initial-cluster=default=http://{peers}",
        )
        start(
            api_server,
            f"--etcd-servers=http://{store}",
            "--bind-address=127.0.0.1",
            "--advertise-address=127.0.0.1",
            "--endpoint-reconciler-type=none",
            f"--secure-port={api.rpartition(':')[2]}",
            "--tls-cert-file=server.crt",
            "--tls-private-key-file=server.key",
            "--token-auth-file=tokens.csv",
            "--anonymous-auth=false",
            "--service-cluster-ip-range=198.51.100.0/24",
            f"--service-account-issuer=https://{api}",
            "--service-account-key-file=server.crt",
            "--service-account-signing-key-file=server.key",
        )
        ready = [*_kubectl(kubeconfig), "get", "--raw=/readyz"]
        until(lambda: attempt(ready).returncode == 0, f"the API server in {folder} is ready")
        start(
            api_server.with_name("kube-controller-manager"),
            f"--kubeconfig={kubeconfig}",
            f"--controllers={CONTROLLERS}",
            "--secure-port=0",
            "--leader-elect=false",
        )
        yield kubeconfig
