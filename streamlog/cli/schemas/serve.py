"""The `streamlog schema serve` command, which serves the registry's REST API until Ctrl-C."""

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

EXTRA: Final = "registry"


def _load_application() -> type[RestApplication]:
    from streamlog.gateways.registry.application import RegistryApplication

    return RegistryApplication


serving_registry: Final = rest_server(_load_application, "schema-registry")


def run_registry_server(
    bind: BindOption = "127.0.0.1:8081",
    insecure: InsecureFlag = False,
    https_cert_file: CertFileOption = None,
    https_key_file: KeyFileOption = None,
    *,
    cluster: ClusterOptionsWithoutLogin,
) -> None:
    """Serve the registry's REST API until Ctrl-C.

    The API is that of Confluent's schema registry. Give its URL to serializers as
    schema.registry.url. All state is stored in the cluster, so you can run any number of instances.
    Each caller logs in as a user of the cluster, and the nodes check that user's permissions.
    """
    if install_hint := install_hint_if_missing(EXTRA):
        raise CommandFailed(install_hint)
    endpoint = HttpEndpoint.from_options(bind, https_cert_file, https_key_file)
    url_label = "Schema registry: schema.registry.url="
    serve_until_stopped(serving_registry, endpoint, cluster, url_label, insecure=insecure)
