"""The `streamlog gateway pubsub` command, which serves Google Pub/Sub's API until Ctrl-C."""

from __future__ import annotations

import re
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, asynccontextmanager
from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Final

import typer

from streamlog.cli import security
from streamlog.cli.http_endpoint import (
    BindOption,
    CertFileOption,
    ClusterOptionsWithoutLogin,
    HttpEndpoint,
    KeyFileOption,
)
from streamlog.cli.output import print_note
from streamlog.cli.remote import command_call_policy
from streamlog.model.command_failure import EXIT_USAGE, CommandFailed

if TYPE_CHECKING:
    from streamlog.client import Security

DEFAULT_PORT: Final = 8085
DEFAULT_PROJECT: Final = "local"


def run_pubsub_gateway(
    bind: BindOption = f"127.0.0.1:{DEFAULT_PORT}",
    project: Annotated[
        str,
        typer.Option(
            metavar="ID",
            help="The project whose topics and subscriptions keep their plain names in the cluster."
            " Other projects get a prefix. Give all gateways of a cluster the same value.",
        ),
    ] = DEFAULT_PROJECT,
    https_cert_file: CertFileOption = None,
    https_key_file: KeyFileOption = None,
    shared_token_file: Annotated[
        Path | None,
        typer.Option(
            metavar="FILE",
            help="Run all calls with the API key or JWT in this file, so that clients without TLS"
            " can use a secured cluster. Every program on this machine gets its permissions.",
        ),
    ] = None,
    *,
    cluster: ClusterOptionsWithoutLogin,
) -> None:
    """Serve the Google Pub/Sub API until Ctrl-C.

    Without a certificate, the gateway listens only on loopback, and clients find it through
    PUBSUB_EMULATOR_HOST. With one, each client logs in with an API key or a JWT of the cluster. All
    state is stored in the cluster, so you can run any number of gateways.
    """
    from streamlog.adapters import process

    endpoint = HttpEndpoint.from_options(bind, https_cert_file, https_key_file)
    addresses, cluster_security, setting_sources = cluster.resolve_bootstrap_and_tls()
    if problem := _find_option_problem(
        endpoint, project, cluster_security, shares_token=bool(shared_token_file)
    ):
        raise CommandFailed(problem, EXIT_USAGE)
    require_pubsub_extra()
    if shared_token_file:
        cluster_security = replace(cluster_security, token_file=shared_token_file)
        setting_sources = {**setting_sources, "token_file": "--shared-token-file"}
    elif cluster_security.uses_tls and not endpoint.https:
        print_note(
            "clients cannot log in without TLS, so a secured cluster will refuse their calls;"
            " give --https-cert-file or --shared-token-file"
        )

    async def main() -> None:
        stop_event = process.stop_event_for_signals()
        async with serving_pubsub(
            endpoint, addresses, cluster_security, project, setting_sources
        ) as address:
            typer.echo(
                f"{pubsub_connection_hint(address, has_tls=bool(endpoint.https))}\n"
                f"  project {project} of the cluster at {addresses}\nCtrl-C stops it."
            )
            await stop_event.wait()

    process.run_event_loop(main)


def _find_option_problem(
    endpoint: HttpEndpoint, project: str, cluster_security: Security, *, shares_token: bool
) -> str:
    """Return why the combination of options is invalid, or "" if it is valid."""
    if not re.fullmatch("[A-Za-z0-9_.:-]{1,100}", project):
        return f"--project {project!r} is not the id of a project, such as my-project"
    if endpoint.is_exposed and not endpoint.https:
        return (
            f"clients cannot log in without TLS, so the gateway does not listen on {endpoint.host};"
            " bind to 127.0.0.1, or give --https-cert-file and --https-key-file"
        )
    if endpoint.https and shares_token:
        return "with --https-cert-file each client logs in itself; leave out --shared-token-file"
    if (endpoint.https or shares_token) and not cluster_security.uses_tls:
        option = "--shared-token-file" if shares_token else "--https-cert-file"
        return f"{option} needs a secured cluster that checks the logins; give --ca-file or --tls"
    return ""


def require_pubsub_extra() -> None:
    """Raise CommandFailed with the install command if the optional `pubsub` extra is missing."""
    from streamlog.client.extras import require_extra

    try:
        require_extra("pubsub", "google.pubsub_v1")
    except ModuleNotFoundError as error:
        raise CommandFailed(str(error)) from None


def pubsub_connection_hint(address: str, *, has_tls: bool) -> str:
    """Return the line that tells users how their clients find the gateway."""
    if has_tls:
        return f"Google Pub/Sub: api_endpoint={address}  (with TLS, and an API key or a JWT)"
    return f"Google Pub/Sub: export PUBSUB_EMULATOR_HOST={address}"


@asynccontextmanager
async def serving_pubsub(
    endpoint: HttpEndpoint,
    bootstrap: str,
    trust: Security,
    project: str = DEFAULT_PROJECT,
    sources: security.SettingSources = security.NO_SOURCES,
) -> AsyncIterator[str]:
    """Serve the Pub/Sub API while the block runs, and yield its host:port. Raises CommandFailed.

    `trust` holds the settings for connecting to the cluster. Its credentials are used only if the
    endpoint has no TLS. With TLS, each Pub/Sub client logs in with its own token.
    """
    from replication.background import start_background
    from replication.tasks import cancel_and_wait
    from streamlog.adapters.grpc.gateway_server import CONNECTIONS_MAX, serving_grpc_gateway
    from streamlog.adapters.process import TooFewDescriptors, reserve_descriptors
    from streamlog.client import Client, Security
    from streamlog.gateways.pubsub.logins import PubSubClients
    from streamlog.gateways.pubsub.service import grpc_handlers

    def connect(token: str | None) -> Client:
        client_security = (
            trust if token is None else Security(ca_file=trust.ca_file, tls=True, token=token)
        )
        return Client(
            bootstrap,
            client_id="pubsub-gateway",
            policy=command_call_policy(),
            security=client_security,
        )

    try:
        connections_max = min(CONNECTIONS_MAX, reserve_descriptors(open_files=0))
        clients = PubSubClients(connect, logins=bool(endpoint.https))
    except TooFewDescriptors as error:
        raise CommandFailed(f"{error.needed} open files must be allowed; see ulimit -n") from None
    except ValueError as error:
        raise CommandFailed(
            security.replace_argument_names(str(error), sources), EXIT_USAGE
        ) from None
    host = f"[{endpoint.host}]" if ":" in endpoint.host else endpoint.host
    async with AsyncExitStack() as stack:
        stack.push_async_callback(clients.aclose)
        stack.push_async_callback(
            cancel_and_wait, start_background(clients.log.flush_forever(), "log")
        )
        method_handlers = grpc_handlers(clients, project)
        address = f"{host}:{endpoint.port}"
        try:
            port = await stack.enter_async_context(
                serving_grpc_gateway(
                    method_handlers, address, endpoint.https, clients.user_of, connections_max
                )
            )
        except OSError as error:
            raise endpoint.to_bind_failure(error) from None
        yield f"{host}:{port}"
