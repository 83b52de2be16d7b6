"""The `streamlog console` command, which serves the web console until Ctrl-C."""

from __future__ import annotations

from collections.abc import AsyncIterator
from contextlib import aclosing, asynccontextmanager
from typing import TYPE_CHECKING, Annotated, Any, Final

import typer

from streamlog.cli import security
from streamlog.cli.command import CliCommand
from streamlog.cli.http_endpoint import (
    BindOption,
    CertFileOption,
    ClusterOptionsWithoutLogin,
    HttpEndpoint,
    KeyFileOption,
    install_hint_if_missing,
)
from streamlog.cli.output import print_note
from streamlog.model.command_failure import EXIT_USAGE, CommandFailed

if TYPE_CHECKING:
    from streamlog.client import Security

CONSOLE_EXTRA: Final = "console", "jinja2"
"""The name of the console's optional extra, and a module that the extra installs."""
CONNECTIONS_MAX: Final = 500


def run_console(
    bind: BindOption = "127.0.0.1:8080",
    read_only: Annotated[
        bool,
        typer.Option("--read-only", help="Refuse all changes, whatever the user's permissions."),
    ] = False,
    allow_host: Annotated[
        list[str] | None,
        typer.Option(
            metavar="NAME",
            help="A DNS name under which the console is opened; may be repeated. localhost, IP"
            " addresses and the host of --bind are always allowed.",
        ),
    ] = None,
    insecure: Annotated[
        bool,
        typer.Option(
            "--insecure",
            help="Allow visitors without a login even when --bind is not a loopback address.",
        ),
    ] = False,
    https_cert_file: CertFileOption = None,
    https_key_file: KeyFileOption = None,
    *,
    cluster: ClusterOptionsWithoutLogin,
    public_url: Annotated[
        str,
        typer.Option(
            metavar="URL",
            help="The address that visitors open when the console is behind a proxy, such as"
            " https://ops.example.com/streamlog, or only its path prefix. The proxy may strip the"
            " prefix or keep it.",
        ),
    ] = "",
    trusted_proxy: Annotated[
        list[str] | None,
        typer.Option(
            metavar="ADDRESS",
            help="The IP address or network of a proxy whose X-Forwarded-For header names the"
            " visitor; may be repeated. A proxy on loopback is always trusted.",
        ),
    ] = None,
) -> None:
    """Serve the web console of a cluster until Ctrl-C.

    The console shows health, topics, records, consumer groups, queues and permissions. It has no
    login of its own. Each visitor logs in as a user of the cluster, and the nodes check that user's
    permissions.
    """
    from streamlog.adapters import process

    if install_hint := install_hint_if_missing(*CONSOLE_EXTRA):
        raise CommandFailed(install_hint)
    endpoint = HttpEndpoint.from_options(bind, https_cert_file, https_key_file)
    if invalid_hosts := [name for name in allow_host or () if ":" in name or "/" in name]:
        raise CommandFailed(
            f"--allow-host {invalid_hosts[0]!r} must be a host name without a port or path",
            EXIT_USAGE,
        )
    addresses, tls_settings, setting_sources = cluster.resolve_bootstrap_and_tls()
    if endpoint.is_exposed and not endpoint.https:
        print_note(
            "passwords and records cross the network in clear text; give --https-cert-file,"
            " or put a proxy with TLS in front"
        )

    async def main() -> None:
        stop_event = process.stop_event_for_signals()
        async with serving_console(
            endpoint,
            addresses,
            tls_settings,
            setting_sources,
            host_names=[endpoint.host, *(allow_host or ())],
            read_only=read_only,
            users_only=endpoint.is_exposed and not insecure,
            public_url=public_url,
            trusted_proxies=trusted_proxy or (),
        ) as url:
            read_only_note = ", read-only" if read_only else ""
            typer.echo(
                f"Console: {url}\n  of the cluster at {addresses}{read_only_note}\nCtrl-C stops it."
            )
            await stop_event.wait()

    process.run_event_loop(main)


@asynccontextmanager
async def serving_console(
    endpoint: HttpEndpoint,
    bootstrap: str,
    trust: Security,
    sources: security.SettingSources = security.NO_SOURCES,
    **options: Any,
) -> AsyncIterator[str]:
    """Serve the console for the duration of the block, and yield its URL.

    `options` are passed to `Console`. Raises CommandFailed.
    """
    from streamlog.adapters.http.asgi_server import serving_asgi
    from streamlog.tools.console.application import Console

    with endpoint.listen() as listening_socket:
        try:
            console = Console(bootstrap, trust, listening_socket.getsockname()[1], **options)
        except ValueError as error:
            raise CommandFailed(
                security.replace_argument_names(str(error), sources), EXIT_USAGE
            ) from None
        async with (
            aclosing(console),
            serving_asgi(console.application, listening_socket, endpoint.https, CONNECTIONS_MAX),
        ):
            yield endpoint.url(listening_socket) + console.proxy.prefix


COMMAND: Final = CliCommand(
    "console",
    run_console,
    "streamlog console",
    "streamlog console --profile prod --read-only",
    "streamlog console --public-url https://ops.example.com/streamlog",
    "streamlog console --bind 0.0.0.0:8443 --allow-host console.example.com"
    " --https-cert-file console.crt --https-key-file console.key",
)
