"""Compose resolves its files, and their services are run and then used through the published ports."""

import json
import os

import pytest

from tests.support.conda import program
from tests.support.deployment.clients import (
    connect_with_mqtt,
    declare_with_amqp,
    produce_with_kafka,
)
from tests.support.deployment.containers import IMAGE, ROOT, Container, Network, attempt, output_of
from tests.support.processes.node_processes import until

USER = int(IMAGE.one("USER").text.partition(":")[0])
SERVERS = ("node-1", "node-2", "node-3", "console")


def services_of(*files):
    """Return the merged services. `config` only reads the files, and needs no container engine."""
    compose = program("docker-compose=5.5.1", "docker-compose")
    options = [f"--file={ROOT / 'deploy' / file}" for file in files]
    printed = output_of([compose, *options, "--profile=client", "config", "--format=json"])
    return json.loads(printed.replace("$$", "$"))["services"]


def container_of(network, inside, service):
    mounts = []
    for volume in service.get("volumes", []):
        folder = network.folder / volume["source"]
        folder.mkdir(exist_ok=True)
        os.chown(folder, USER, USER)
        mounts.append((folder, volume["target"], volume.get("read_only")))
    user = 0 if service.get("user") == "root" else USER
    return Container(network, inside, user, service.get("environment", {}), mounts)


def start(network, services):
    addresses, checks = {}, []
    for name in SERVERS:
        service = services[name]
        addresses[name], inside = network.add_host()
        network.name(addresses)
        container = container_of(network, inside, service)
        container.start(name, service["entrypoint"] or IMAGE.one("ENTRYPOINT").words())
        checks.append([*container.prefix, *service["healthcheck"]["test"][1:]])
        for port in service["ports"]:
            assert port["host_ip"] == "127.0.0.1"
            network.publish(port["published"], f"{addresses[name]}:{port['target']}")
    until(lambda: not any(attempt(check).returncode for check in checks), "all are healthy")


def test_the_host_reaches_the_nodes_and_the_console(tmp_path):
    with Network(tmp_path) as network:
        start(network, services_of("compose.yaml"))
        host = container_of(network, network.outside, {})
        host.run("streamlog", "topic", "create", "t")
        produce_with_kafka(host, "127.0.0.1:19091")
        assert host.run("streamlog", "consume", "t", "--from=start", "--exit") == "kafka\n" * 3
        declare_with_amqp(host, "127.0.0.1", 5672)
        connect_with_mqtt(host, "127.0.0.1", (1884, 8085))
        assert ">t</a>" in host.run("curl", "http://127.0.0.1:8080/topics")


@pytest.mark.exhaustive
def test_the_host_reaches_the_secured_cluster_with_a_login(tmp_path):
    services = services_of("compose.yaml", "compose.secure.yaml")
    certs, client = services["certs"], services["client"]
    del client["environment"]["STREAMLOG_BOOTSTRAP"]
    with Network(tmp_path) as network:
        issuer = container_of(network, network.outside, certs)
        issuer.run("env", "--chdir", certs["working_dir"], *certs["entrypoint"])
        start(network, services)
        host = container_of(network, network.outside, client)
        host.run("streamlog", "topic", "create", "t")
        host.run("streamlog", "produce", "t", text="first\n")
        assert host.run("streamlog", "consume", "t", "--from=start", "--exit") == "first\n"
        assert 'type="password"' in host.run("curl", "-L", "http://127.0.0.1:8080/topics")
    assert [file.name for file in (tmp_path / "console-secrets").iterdir()] == ["ca.crt"]
