"""The `streamlog gateway rabbitmq` command, which serves RabbitMQ's management API until Ctrl-C."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from streamlog.cli.http_endpoint import (
    BindOption,
    CertFileOption,
    ClusterOptionsWithoutLogin,
    HttpEndpoint,
    KeyFileOption,
    install_hint_if_missing,
)
from streamlog.cli.rest_gateway import InsecureFlag, rest_server, serve_until_stopped
from streamlog.model.command_failure import CommandFailed

if TYPE_CHECKING:
    from streamlog.gateways.rest.application import RestApplication

EXTRA: Final = "rabbitmq", "re2"
"""The name of the extra that the gateway needs, and its module besides the HTTP server's."""
DEFAULT_PORT: Final = 15672
URL_LABEL: Final = "RabbitMQ's management API: "


def _load_application() -> type[RestApplication]:
    from streamlog.gateways.rabbitmq.application import ManagementApplication

    return ManagementApplication


serving_management: Final = rest_server(_load_application, "rabbitmq-management")


def run_rabbitmq_gateway(
    bind: BindOption = f"127.0.0.1:{DEFAULT_PORT}",
    insecure: InsecureFlag = False,
    https_cert_file: CertFileOption = None,
    https_key_file: KeyFileOption = None,
    *,
    cluster: ClusterOptionsWithoutLogin,
) -> None:
    """Serve RabbitMQ's management HTTP API.

    Give its URL to tools such as rabbitmqadmin and Flower. All state is stored in the cluster, so
    you can run any number of gateways. Each caller logs in as a user of the cluster, and the nodes
    check that user's permissions.
    """
    if install_hint := install_hint_if_missing(*EXTRA):
        raise CommandFailed(install_hint)
    endpoint = HttpEndpoint.from_options(bind, https_cert_file, https_key_file)
    serve_until_stopped(serving_management, endpoint, cluster, URL_LABEL, insecure=insecure)
