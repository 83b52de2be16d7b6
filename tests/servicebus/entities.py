"""Creates queues and topics with `streamlog servicebus apply`. This module does not need the SDK."""

import json
import tempfile
from pathlib import Path
from typing import Any

from tests.support.processes.cli_shell import Shell


def entity(name, *rules, **properties):
    """Describe a queue or a subscription. By default, its locks outlast any test."""
    described = {"Name": name, "Properties": {"LockDuration": "PT5M"} | properties}
    named = [{"Name": f"rule-{n}", "Properties": each} for n, each in enumerate(rules)]
    return described | ({"Rules": named} if rules else {})


def topic(name, *subscriptions):
    return {"Name": name, "Subscriptions": subscriptions}


def sql(expression):
    return {"FilterType": "Sql", "SqlFilter": {"SqlExpression": expression}}


def correlation(**conditions):
    return {"FilterType": "Correlation", "CorrelationFilter": conditions}


def apply(cluster, *entities):
    """Apply a configuration in the format of Microsoft's emulator, and return the ended process."""
    namespace: dict[str, Any] = {"Name": "sbemulatorns", "Queues": [], "Topics": []}
    for each in entities:
        namespace["Topics" if "Subscriptions" in each else "Queues"].append(each)
    with tempfile.TemporaryDirectory() as directory:
        file = Path(directory, "Config.json")
        file.write_text(json.dumps({"UserConfig": {"Namespaces": [namespace]}}))
        shell = Shell(cluster.bootstrap, file.parent)
        shell.environment |= cluster.client_environment
        return shell.decided("servicebus", "apply", str(file))


def create(cluster, *entities):
    done = apply(cluster, *entities)
    assert done.returncode == 0, done.stderr
