"""The `streamlog gateway sqs` command, and the group of all gateways."""

from __future__ import annotations

import asyncio
from contextlib import aclosing
from dataclasses import replace
from pathlib import Path
from typing import Annotated

import typer

from streamlog.cli.command import CliCommand, CommandGroup
from streamlog.cli.gateway import pubsub, rabbitmq
from streamlog.cli.http_endpoint import (
    BindOption,
    CertFileOption,
    HttpEndpoint,
    KeyFileOption,
    install_hint_if_missing,
)
from streamlog.cli.remote import run_command
from streamlog.cli.target import TargetCluster
from streamlog.model.command_failure import EXIT_USAGE, CommandFailed


def run_sqs_gateway(
    bind: BindOption = "127.0.0.1:9324",
    keys_file: Annotated[
        Path | None,
        typer.Option(
            metavar="FILE",
            help="A file of API keys from 'streamlog key create', one per line. Clients sign "
            "requests with a key and get its permissions. Changes to the file take "
            "effect within seconds.",
        ),
    ] = None,
    no_signatures: Annotated[
        bool,
        typer.Option(
            "--no-signatures",
            help="For development: accept any credentials, and run all requests with the "
            "gateway's own login.",
        ),
    ] = False,
    insecure: Annotated[
        bool,
        typer.Option(
            "--insecure", help="Allow --no-signatures even when --bind is not a loopback address."
        ),
    ] = False,
    https_cert_file: CertFileOption = None,
    https_key_file: KeyFileOption = None,
    *,
    target: TargetCluster,
) -> None:
    """Serve the Amazon SQS and SNS APIs.

    Give the gateway's URL to the AWS SDKs or the AWS CLI as their endpoint URL. All state is stored
    in the cluster, so you can run any number of gateways.
    """
    if bool(keys_file) == no_signatures:
        raise CommandFailed(
            "give --keys-file FILE or, for development, --no-signatures", EXIT_USAGE
        )
    endpoint = HttpEndpoint.from_options(bind, https_cert_file, https_key_file)
    if no_signatures and endpoint.is_exposed and not insecure:
        raise CommandFailed(
            f"with --no-signatures, any client of {bind} could read and delete every queue;"
            " give --keys-file instead, or add --insecure",
            EXIT_USAGE,
        )
    if keys_file and target.node_certs_dir:
        raise CommandFailed("--node-certs-dir would give every key a node's rights", EXIT_USAGE)
    if install_hint := install_hint_if_missing("sqs"):
        raise CommandFailed(install_hint)
    run_command(_serve_sqs(endpoint, keys_file, target), target)


async def _serve_sqs(endpoint: HttpEndpoint, keys_file: Path | None, target: TargetCluster) -> None:
    from streamlog.adapters.http.asgi_server import serving_asgi
    from streamlog.adapters.process import TooFewDescriptors, reserve_descriptors
    from streamlog.client import Client, Security
    from streamlog.gateways.sqs.application import CONNECTIONS_MAX, SqsApplication
    from streamlog.gateways.sqs.keys import GatewayKeys

    def connect(key: str | None) -> Client:
        client_arguments = target.client_arguments()
        if key:
            gateway_security = target.security or Security()
            client_arguments["security"] = replace(
                gateway_security,
                user=None,
                password=None,
                password_file=None,
                token_file=None,
                token=key,
            )
        return Client(**client_arguments, client_id="sqs-gateway")

    try:
        connections_max = min(CONNECTIONS_MAX, reserve_descriptors(open_files=0))
    except TooFewDescriptors as error:
        raise CommandFailed(f"{error.needed} open files must be allowed; see ulimit -n") from None
    async with (
        aclosing(GatewayKeys(keys_file, connect)) as keys,
        aclosing(SqsApplication(keys, connections_max)) as gateway,
    ):
        await keys.check_cluster_access()
        with endpoint.listen() as listening_socket:
            url = endpoint.url(listening_socket)
            signature_status = "checked" if keys_file else "not checked"
            async with serving_asgi(gateway, listening_socket, endpoint.https, connections_max):
                typer.echo(
                    f"SQS and SNS at {url} for the cluster at {target.bootstrap}; signatures are {signature_status}\n"
                    f"try: aws --endpoint-url {url} sqs create-queue --queue-name orders"
                )
                try:
                    await asyncio.Event().wait()
                finally:
                    gateway.stopping.set()


GATEWAY = CommandGroup(
    "gateway",
    "Serve the protocols of other brokers.",
    CliCommand(
        "sqs",
        run_sqs_gateway,
        "streamlog gateway sqs --no-signatures",
        "streamlog gateway sqs --bind 0.0.0.0:9324 --keys-file sqs.keys",
    ),
    CliCommand(
        "pubsub",
        pubsub.run_pubsub_gateway,
        "streamlog gateway pubsub",
        "streamlog gateway pubsub --project my-project --bind 127.0.0.1:8681",
    ),
    CliCommand(
        "rabbitmq",
        rabbitmq.run_rabbitmq_gateway,
        "streamlog gateway rabbitmq",
        "streamlog gateway rabbitmq --bind 0.0.0.0:15671 --https-cert-file tls.crt --https-key-file tls.key",
    ),
)
