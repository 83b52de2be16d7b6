"""compose.secure.yaml without containers: volumes are directories, and services processes."""

import os
import subprocess
import sys
from pathlib import Path

import pytest
import yaml

from streamlog.adapters.tls.certificates import load_peer_tls
from streamlog.model.settings.security import CERTS_DIR_FILES, missing_security_settings
from streamlog.node.process.resolved_settings import resolve_settings
from tests.support.processes.node_processes import free_addresses, until

DEPLOY = Path(__file__).parents[2] / "deploy"
BASE, SECURE = (
    yaml.safe_load((DEPLOY / name).read_text())["services"]
    for name in ("compose.yaml", "compose.secure.yaml")
)
PATH = {"PATH": f"{Path(sys.executable).parent}:{os.defpath}"}


def run(command, environment, cwd=None):
    return subprocess.run(command, env=environment, cwd=cwd, timeout=120, check=False).returncode


@pytest.fixture(scope="module")
def environments(tmp_path_factory):
    """Of the services, after `certs` has run twice."""
    root, certs = tmp_path_factory.mktemp("compose"), SECURE["certs"]
    volumes = {name: Path(f"{root}{at}") for name, at in (v.split(":") for v in certs["volumes"])}
    for folder in volumes.values():
        folder.mkdir(parents=True)
    *shell, script = certs["entrypoint"]
    script = script.replace("$$", "$").replace("10001", str(os.getuid()))
    passwords = set()
    for _ in range(2):
        assert run([*shell, script], PATH, f"{root}{certs['working_dir']}") == 0
        passwords |= {path.read_text() for path in root.rglob("admin.password")}
    assert len(passwords) == 1
    found = {}
    for name, service in BASE.items():
        volume, at, _ = SECURE[name]["volumes"][0].split(":")
        found[name] = PATH | {
            key: value.replace(at, str(volumes[volume])).replace("/var/log/streamlog", ".")
            for key, value in (service["environment"] | SECURE[name]["environment"]).items()
        }
    return found


@pytest.mark.parametrize("node", [1, 2, 3])
def test_a_node_is_closed_and_has_its_own_secrets_only(environments, node):
    config = resolve_settings({}, environments[f"node-{node}"], DEPLOY / "node.toml").config
    assert (config.insecure, missing_security_settings(config)) == (False, [])
    assert load_peer_tls(config).node_id == node
    held = {path.name for path in Path(config.certs_dir).iterdir()}
    assert held == {*CERTS_DIR_FILES.values(), "admin.password"}


def test_health_check_and_client_reach_a_node(environments, tmp_path):
    bind, operations, kafka = free_addresses(3)
    environment = environments["node-1"] | {
        "STREAMLOG_BIND": bind,
        "STREAMLOG_ADVERTISED": bind,
        "STREAMLOG_CONTROLLERS": f"1@{bind}",
        "STREAMLOG_LISTENERS": f"kafka=kafka-tls@{kafka}",
        "STREAMLOG_OPERATIONS_BIND": operations,
        "STREAMLOG_DISK_RESERVE_BYTES": "64MiB",
    }
    server = ["streamlog", "server", "--data-dir=data", "--stop-with-input"]
    probe = [sys.executable, "-I", DEPLOY / "image" / "ready.py"]
    with subprocess.Popen(server, env=environment, cwd=tmp_path, stdin=subprocess.PIPE):
        until(lambda: run(probe, environment) == 0, "it is healthy")
        settings = tmp_path / "node.toml"
        settings.write_text(f'operations.bind = "{operations}"\n"operations.tls" = true\n')
        until(lambda: run([*probe, settings], PATH) == 0, "the same by a file of settings")
        assert run(["streamlog", "topic", "create", "t", "-b", bind], environments["client"]) == 0
    assert "admin" in (tmp_path / "audit.jsonl").read_text()
