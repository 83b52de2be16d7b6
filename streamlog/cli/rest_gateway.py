"""Runs a gateway that serves a REST API with each caller's own login."""

from __future__ import annotations

from collections.abc import AsyncIterator, Callable
from contextlib import AbstractAsyncContextManager, aclosing, asynccontextmanager
from typing import TYPE_CHECKING, Annotated, Protocol

import typer

from streamlog.cli import security
from streamlog.cli.http_endpoint import ClusterOptionsWithoutLogin, HttpEndpoint
from streamlog.cli.output import print_note
from streamlog.cli.remote import command_call_policy
from streamlog.model.command_failure import EXIT_USAGE, CommandFailed

if TYPE_CHECKING:
    from streamlog.client import Security
    from streamlog.gateways.rest.application import RestApplication

InsecureFlag = Annotated[
    bool,
    typer.Option(
        "--insecure",
        help="Allow callers without a login even when --bind is not a loopback address, or"
        " when they use a DNS name.",
    ),
]


class RestServer(Protocol):
    """A function that serves one REST API for the duration of a block, and yields its URL."""

    def __call__(
        self,
        endpoint: HttpEndpoint,
        bootstrap: str,
        trust: Security,
        sources: security.SettingSources = ...,
        *,
        insecure: bool = False,
    ) -> AbstractAsyncContextManager[str]: ...


def rest_server(
    load_application: Callable[[], type[RestApplication]], client_id: str
) -> RestServer:
    """Return the server of an application. It raises CommandFailed if it cannot start.

    `load_application` imports the application, which needs optional packages.
    """

    @asynccontextmanager
    async def serving(
        endpoint: HttpEndpoint,
        bootstrap: str,
        trust: Security,
        sources: security.SettingSources = security.NO_SOURCES,
        *,
        insecure: bool = False,
    ) -> AsyncIterator[str]:
        from streamlog.adapters.http.asgi_server import serving_asgi
        from streamlog.client import Admin
        from streamlog.gateways.rest.application import CONNECTIONS_MAX
        from streamlog.gateways.rest.logins import RestLogins

        def connect(login: Security) -> Admin:
            policy = command_call_policy()
            return Admin(bootstrap, client_id=client_id, policy=policy, security=login)

        anonymous_access = "anybody" if insecure else "nobody" if endpoint.is_exposed else "local"
        with endpoint.listen() as listening_socket:
            try:
                logins = RestLogins(trust, connect)
            except ValueError as error:
                error_message = security.replace_argument_names(str(error), sources)
                raise CommandFailed(error_message, EXIT_USAGE) from None
            async with (
                aclosing(load_application()(logins, anonymous_access)) as gateway,
                serving_asgi(gateway, listening_socket, endpoint.https, CONNECTIONS_MAX),
            ):
                yield endpoint.url(listening_socket)

    return serving


def serve_until_stopped(
    server: RestServer,
    endpoint: HttpEndpoint,
    cluster: ClusterOptionsWithoutLogin,
    url_label: str,
    *,
    insecure: bool,
) -> None:
    """Serve a REST API until Ctrl-C, and print its URL after `url_label`."""
    from streamlog.adapters import process

    addresses, tls_settings, sources = cluster.resolve_bootstrap_and_tls()
    if endpoint.is_exposed and not endpoint.https:
        print_note(
            "passwords and data cross the network in clear text; give --https-cert-file,"
            " or put a proxy with TLS in front"
        )

    async def main() -> None:
        stop_event = process.stop_event_for_signals()
        async with server(endpoint, addresses, tls_settings, sources, insecure=insecure) as url:
            typer.echo(f"{url_label}{url}\n  of the cluster at {addresses}\nCtrl-C stops it.")
            await stop_event.wait()

    process.run_event_loop(main)
