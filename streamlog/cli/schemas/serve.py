"""The `streamlog schema serve` command, which serves the registry's REST API until Ctrl-C."""

from __future__ import annotations

from collections.abc import AsyncIterator
from contextlib import aclosing, asynccontextmanager
from typing import TYPE_CHECKING, Annotated, Final

import typer

from streamlog.cli import security
from streamlog.cli.http_endpoint import (
    BindOption,
    CertFileOption,
    ClusterOptionsWithoutLogin,
    HttpEndpoint,
    KeyFileOption,
    install_hint_if_missing,
)
from streamlog.cli.output import print_note
from streamlog.cli.remote import command_call_policy
from streamlog.model.command_failure import EXIT_USAGE, CommandFailed

if TYPE_CHECKING:
    from streamlog.client import Security

EXTRA: Final = "registry"


def run_registry_server(
    bind: BindOption = "127.0.0.1:8081",
    insecure: Annotated[
        bool,
        typer.Option(
            "--insecure",
            help="Allow callers without a login even when --bind is not a loopback address, or"
            " when they use a DNS name.",
        ),
    ] = False,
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
    from streamlog.adapters import process

    if install_hint := install_hint_if_missing(EXTRA):
        raise CommandFailed(install_hint)
    endpoint = HttpEndpoint.from_options(bind, https_cert_file, https_key_file)
    addresses, tls_settings, setting_sources = cluster.resolve_bootstrap_and_tls()
    if endpoint.is_exposed and not endpoint.https:
        print_note(
            "passwords and schemas cross the network in clear text; give --https-cert-file,"
            " or put a proxy with TLS in front"
        )

    async def main() -> None:
        stop_event = process.stop_event_for_signals()
        async with serving_registry(
            endpoint, addresses, tls_settings, setting_sources, insecure=insecure
        ) as url:
            typer.echo(
                f"Schema registry: schema.registry.url={url}\n"
                f"  of the cluster at {addresses}\nCtrl-C stops it."
            )
            await stop_event.wait()

    process.run_event_loop(main)


@asynccontextmanager
async def serving_registry(
    endpoint: HttpEndpoint,
    bootstrap: str,
    trust: Security,
    sources: security.SettingSources = security.NO_SOURCES,
    *,
    insecure: bool = False,
) -> AsyncIterator[str]:
    """Serve the REST API for the duration of the block, and yield its URL. Raises CommandFailed."""
    from streamlog.adapters.http.asgi_server import serving_asgi
    from streamlog.client import Admin
    from streamlog.gateways.registry.application import CONNECTIONS_MAX, RegistryApplication
    from streamlog.gateways.registry.logins import RegistryLogins

    def connect(login: Security) -> Admin:
        return Admin(
            bootstrap, client_id="schema-registry", policy=command_call_policy(), security=login
        )

    anonymous_access_mode = "anybody" if insecure else "nobody" if endpoint.is_exposed else "local"
    with endpoint.listen() as listening_socket:
        try:
            logins = RegistryLogins(trust, connect)
        except ValueError as error:
            raise CommandFailed(
                security.replace_argument_names(str(error), sources), EXIT_USAGE
            ) from None
        async with (
            aclosing(RegistryApplication(logins, anonymous_access_mode)) as gateway,
            serving_asgi(gateway, listening_socket, endpoint.https, CONNECTIONS_MAX),
        ):
            yield endpoint.url(listening_socket)
