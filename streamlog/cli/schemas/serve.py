"""The `streamlog schema serve` command, which serves the registry's REST API until Ctrl-C."""

from __future__ import annotations

from collections.abc import AsyncIterator
from contextlib import aclosing, asynccontextmanager
from typing import TYPE_CHECKING, Annotated, Final

import typer

from streamlog.cli import security
from streamlog.cli.http_endpoint import (
    Bind,
    CertFile,
    ClusterWithoutLogin,
    Endpoint,
    KeyFile,
    lacking_extra,
)
from streamlog.cli.output import note
from streamlog.cli.remote import policy
from streamlog.model.command_failure import EXIT_USAGE, CommandFailed

if TYPE_CHECKING:
    from streamlog.client import Security

EXTRA: Final = "registry"


def serve(
    bind: Bind = "127.0.0.1:8081",
    insecure: Annotated[
        bool,
        typer.Option(
            "--insecure",
            help="Allow callers without a login even when --bind is not a loopback address, or"
            " when they use a DNS name.",
        ),
    ] = False,
    https_cert_file: CertFile = None,
    https_key_file: KeyFile = None,
    *,
    cluster: ClusterWithoutLogin,
) -> None:
    """Serve the registry's REST API until Ctrl-C.

    The API is that of Confluent's schema registry. Give its URL to serializers as
    schema.registry.url. All state is stored in the cluster, so you can run any number of instances.
    Each caller logs in as a user of the cluster, and the nodes check that user's permissions.
    """
    from streamlog.adapters import process

    if lacking := lacking_extra(EXTRA):
        raise CommandFailed(lacking)
    endpoint = Endpoint.of(bind, https_cert_file, https_key_file)
    addresses, trust = cluster.addresses_and_trust()
    if endpoint.is_exposed and not endpoint.https:
        note(
            "passwords and schemas cross the network in clear text; give --https-cert-file,"
            " or put a proxy with TLS in front"
        )

    async def main() -> None:
        stop = process.stop_signal()
        async with serving_registry(endpoint, addresses, trust, insecure=insecure) as url:
            typer.echo(
                f"Schema registry: schema.registry.url={url}\n"
                f"  of the cluster at {addresses}\nCtrl-C stops it."
            )
            await stop.wait()

    process.run(main)


@asynccontextmanager
async def serving_registry(
    endpoint: Endpoint, bootstrap: str, trust: Security, *, insecure: bool = False
) -> AsyncIterator[str]:
    """Serve the REST API for the duration of the block, and yield its URL. Raises CommandFailed."""
    from streamlog.adapters.http.asgi_server import serving
    from streamlog.client import Admin
    from streamlog.gateways.registry.application import CONNECTIONS_MAX, Application
    from streamlog.gateways.registry.logins import Logins

    def connect(login: Security) -> Admin:
        return Admin(bootstrap, client_id="schema-registry", policy=policy(), security=login)

    anonymous = "anybody" if insecure else "nobody" if endpoint.is_exposed else "local"
    with endpoint.listen() as listener:
        try:
            logins = Logins(trust, connect)
        except ValueError as error:
            raise CommandFailed(security.with_flags(str(error)), EXIT_USAGE) from None
        async with (
            aclosing(Application(logins, anonymous)) as gateway,
            serving(gateway, listener, endpoint.https, CONNECTIONS_MAX),
        ):
            yield endpoint.url(listener)
