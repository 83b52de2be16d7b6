"""Runs the pods of a namespace, in place of the kubelet, which would need a container engine.

Commands, variables, files, users and probes all come from the objects in the API server. Readiness
is reported back, so Kubernetes's own controllers pace a rolling update. A new pod gets a new address.
"""

import base64
import json
import os
import re
import time
from pathlib import Path

from tests.support.deployment.containers import Container, Network, attempt, output_of
from tests.support.deployment.kubernetes import Namespace

ROLLOUT_SECONDS = 600
ASSIGNED = {"runAsUser": 1_000_680_000, "runAsGroup": 0, "fsGroup": 1_000_680_000}
"""A pod that names no ids gets these, as it would from OpenShift."""


def content_of(source):
    """Return the keys and texts of a Secret or a ConfigMap."""
    if source["kind"] == "ConfigMap":
        return source["data"]
    return {key: base64.b64decode(value).decode() for key, value in source["data"].items()}


class Pod:
    def __init__(self, network: Network, manifest, objects) -> None:
        self.metadata, self.spec = manifest["metadata"], manifest["spec"]
        self.name, self.ready, self._network = self.metadata["name"], False, network
        self._ids = ASSIGNED | self.spec["securityContext"]
        self.address, self._inside = network.add_host()
        (self._main,) = self.spec["containers"]
        self.ports = {each["name"]: each["containerPort"] for each in self._main.get("ports", [])}
        self._volumes = {each["name"]: self._volume(each, objects) for each in self.spec["volumes"]}
        self.update_files(objects)
        for each in self.spec.get("initContainers", []):
            container, command = self._container(each, objects)
            container.run(*command)
        self.container, command = self._container(self._main, objects)
        self.container.start(self.name, command)

    def _volume(self, volume, objects) -> Path:
        owner = self.metadata
        if claim := volume.get("persistentVolumeClaim"):
            owner = objects["PersistentVolumeClaim", claim["claimName"]]["metadata"]
        folder = self._network.folder / f"{owner['name']}-{owner['uid']}-{volume['name']}"
        folder.mkdir(exist_ok=True)
        if claim:
            (folder / "lost+found").mkdir(0o700, exist_ok=True)
        self._share(folder, 0o2770)
        return folder

    def _share(self, path: Path, mode: int) -> None:
        os.chown(path, 0, self._ids["fsGroup"])
        path.chmod(mode)

    def update_files(self, objects) -> None:
        for volume in self.spec["volumes"]:
            if source := volume.get("secret"):
                keys = content_of(objects["Secret", source["secretName"]])
                files = {item["path"]: keys[item["key"]] for item in source["items"]}
            elif source := volume.get("configMap"):
                files = content_of(objects["ConfigMap", source["name"]])
            else:
                continue
            for name, text in files.items():
                new = self._volumes[volume["name"]] / ".new"
                new.write_text(text)
                self._share(new, source["defaultMode"])
                new.replace(new.with_name(name))

    def _value(self, variable):
        if "value" in variable:
            return variable["value"]
        field = variable["valueFrom"]["fieldRef"]["fieldPath"].removeprefix("metadata.")
        label = re.fullmatch(r"labels\['(.+)'\]", field)
        return self.metadata["labels"].get(label[1], "") if label else self.metadata[field]

    def _container(self, spec, objects):
        variables = {}
        for each in spec.get("envFrom", []):
            variables |= content_of(objects["Secret", each["secretRef"]["name"]])
        variables |= {each["name"]: self._value(each) for each in spec["env"]}
        mounts = [
            (self._volumes[each["name"]], each["mountPath"], each.get("readOnly"))
            for each in spec["volumeMounts"]
        ]
        command = [
            re.sub(r"\$\((\w+)\)", lambda found: variables[found[1]], word)
            for word in spec["command"] + spec["args"]
        ]
        user, *groups = (self._ids[each] for each in ("runAsUser", "runAsGroup", "fsGroup"))
        return Container(self._network, self._inside, user, variables, mounts, groups), command

    def passes(self, kind: str) -> bool:
        """Run a probe from outside the pod. Like the kubelet, this verifies no certificate."""
        if get := self._main[kind].get("httpGet"):
            host = f"[{self.address}]" if ":" in self.address else self.address
            url = f"{get['scheme']}://{host}:{self.ports[get['port']]}{get['path']}"
            command = ["curl", "--fail", "--insecure", "--noproxy", "*", url]
        else:
            port = self.ports[self._main[kind]["tcpSocket"]["port"]]
            command = ["bash", "-c", f": </dev/tcp/{self.address}/{port}"]
        return attempt([*self._network.outside, *command]).returncode == 0

    def delete(self) -> None:
        """Stop the pod. Its address then stays silent, and does not even refuse connections."""
        self.container.stop()
        output_of([*self._inside, "ip", "link", "set", "eth0", "down"])

    def streamlog(self, command: str, text="") -> str:
        """Do what `kubectl exec POD -- streamlog COMMAND` does."""
        return str(self.container.run("streamlog", *command.split(), text=text))


class Pods(dict[str, Pod]):
    """The running pods by name. They follow the API server only while a method of this class runs."""

    def __init__(self, namespace: Namespace, network: Network) -> None:
        self._namespace, self._network = namespace, network

    def behind(self, service) -> list[Pod]:
        spec = service["spec"]
        return [
            pod
            for pod in self.values()
            if spec["selector"].items() <= pod.metadata["labels"].items()
            and (pod.ready or spec.get("publishNotReadyAddresses"))
        ]

    def settle(self) -> None:
        """Run pods until every workload is up to date and ready."""
        deadline = time.monotonic() + ROLLOUT_SECONDS
        while not self._step():
            assert time.monotonic() < deadline, f"Not ready. See the logs in {self._network.folder}"

    def _step(self) -> bool:
        time.sleep(0.5)
        kinds = "statefulsets,deployments,pods,secrets,configmaps,pvc,services"
        items = self._namespace.get(kinds)["items"]
        objects = {(each["kind"], each["metadata"]["name"]): each for each in items}
        wanted = {each["metadata"]["uid"]: each for each in items if each["kind"] == "Pod"}
        for pod in list(self.values()):
            if pod.metadata["uid"] not in wanted:
                self.pop(pod.name).delete()
        for manifest in wanted.values():
            if (name := manifest["metadata"]["name"]) not in self:
                self[name] = Pod(self._network, manifest, objects)
        servers = [pod for pod in self.values() if pod.spec["restartPolicy"] == "Always"]
        for pod in servers:
            assert pod.container.process.poll() is None, pod.container.log.read_text()
            if pod.ready:
                pod.update_files(objects)
            elif pod.passes("readinessProbe"):
                self._report_ready(pod)
        self._publish_names([each for each in items if each["kind"] == "Service"])
        workloads = [each for each in items if each["kind"] in {"StatefulSet", "Deployment"}]
        return all(pod.ready for pod in servers) and all(map(_is_rolled_out, workloads))

    def _report_ready(self, pod: Pod) -> None:
        status = {"phase": "Running", "conditions": [{"type": "Ready", "status": "True"}]}
        patch = json.dumps({"status": status})
        self._namespace.kubectl("patch", "pod", pod.name, "--subresource=status", "-p", patch)
        pod.ready = True

    def _publish_names(self, services) -> None:
        names = {}
        for service in services:
            name = service["metadata"]["name"]
            domain = f"{name}.{self._namespace.name}.svc.cluster.local"
            for pod in self.behind(service):
                names[name] = names[domain] = pod.address
                if service["spec"]["clusterIP"] == "None" and pod.spec.get("subdomain") == name:
                    names[f"{pod.spec['hostname']}.{domain}"] = pod.address
        self._network.name(names)


def _is_rolled_out(workload) -> bool:
    status, counts = workload["status"], ("replicas", "readyReplicas", "updatedReplicas")
    return status.get("observedGeneration") == workload["metadata"]["generation"] and all(
        status.get(count) == workload["spec"]["replicas"] for count in counts
    )
