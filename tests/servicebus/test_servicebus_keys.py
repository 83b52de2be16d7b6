"""The ordinary connection string on a secured cluster. See the page service-bus-sas."""

import json
from contextlib import contextmanager

import pytest
from azure.servicebus import ServiceBusClient, TransportType
from azure.servicebus.exceptions import ServiceBusError

from tests.servicebus.client import messages, remaining, send
from tests.servicebus.entities import create, entity
from tests.support.brokers import running_streamlog
from tests.support.processes.cli_shell import Shell
from tests.support.processes.isolated import require_isolation


@contextmanager
def secured(directory):
    require_isolation()
    with running_streamlog(directory, 1, secure=True, protocols=["servicebus"]) as cluster:
        shell = Shell(cluster.bootstrap, directory)
        shell.environment |= cluster.client_environment
        yield cluster, shell


def connect(cluster, key):
    address = cluster.listeners["servicebus"][1]
    return ServiceBusClient.from_connection_string(
        f"Endpoint=sb://{address};SharedAccessKeyName={key.split('_')[1]};SharedAccessKey={key}",
        custom_endpoint_address=address,
        transport_type=TransportType.Amqp,
        connection_verify=str(cluster.ca_file),
        retry_total=0,
    )


def test_only_a_key_with_shared_access_signs_and_a_backup_keeps_that(tmp_path):
    backups = str(tmp_path / "backups")
    with secured(tmp_path / "first") as (cluster, shell):
        create(cluster, entity("orders"))
        created = [
            shell.decided("key", "create", "admin", *flags, "-o", "json")
            for flags in (["--shared-access"], [])
        ]
        signing, other = (json.loads(each.stdout)["token"] for each in created)
        assert f"SharedAccessKeyName={signing.split('_')[1]};" in created[0].stderr
        with connect(cluster, signing) as bus:
            send(bus, "orders", messages("ab"))
        shell.ok("backup", "create", backups)
    with secured(tmp_path / "second") as (cluster, shell):
        shell.ok("backup", "restore", backups)
        with connect(cluster, signing) as bus, bus.get_queue_receiver("orders") as receiver:
            assert remaining(receiver) == "ab"
        with connect(cluster, other) as bus, pytest.raises(ServiceBusError) as refused:
            send(bus, "orders", messages("c"))
        assert "--shared-access" in f"{refused.value} {refused.value.inner_exception}"
