"""`streamlog gateway sqs`: its options."""

from __future__ import annotations

import socket
from contextlib import aclosing
from dataclasses import replace
from pathlib import Path
from typing import Annotated

import typer

from streamlog.cli.command import Command, Group
from streamlog.cli.failure import EXIT_USAGE, CommandFailed
from streamlog.cli.remote import run
from streamlog.cli.target import Target
from streamlog.model.settings.address import is_loopback, split_address


def sqs(
    listen: Annotated[
        str, typer.Option(metavar="HOST:PORT", help="Where clients call; port 0 is any free one.")
    ] = "127.0.0.1:9324",
    keys_file: Annotated[
        Path | None,
        typer.Option(
            metavar="FILE",
            help="API keys of 'streamlog key create', one a line. Clients sign with them, and have"
            " their rights. Changes count within seconds.",
        ),
    ] = None,
    no_signatures: Annotated[
        bool,
        typer.Option(
            "--no-signatures",
            help="For development: any credentials will do, and all have the gateway's own login.",
        ),
    ] = False,
    insecure: Annotated[
        bool, typer.Option("--insecure", help="Allow --no-signatures beyond loopback.")
    ] = False,
    https_cert_file: Annotated[
        Path | None, typer.Option(metavar="FILE", help="Serve HTTPS with this PEM certificate.")
    ] = None,
    https_key_file: Annotated[
        Path | None, typer.Option(metavar="FILE", help="The key of that certificate.")
    ] = None,
    *,
    target: Target,
) -> None:
    """Serve the APIs of Amazon SQS and SNS.

    AWS's SDKs and command line reach it by its endpoint URL. All state is in the cluster, so any
    number of gateways may run beside each other.
    """
    if bool(keys_file) == no_signatures:
        raise CommandFailed(
            "give --keys-file FILE or, for development, --no-signatures", EXIT_USAGE
        )
    if (address := split_address(listen)) is None:
        raise CommandFailed(f"--listen is {listen!r}; give HOST:PORT", EXIT_USAGE)
    if no_signatures and not (insecure or is_loopback(address[0])):
        raise CommandFailed(
            f"with --no-signatures, whoever reaches {listen} could read and delete every queue;"
            " give --keys-file instead, or add --insecure",
            EXIT_USAGE,
        )
    if keys_file and target.node_certs_dir:
        raise CommandFailed("--node-certs-dir would give every key a node's rights", EXIT_USAGE)
    if bool(https_cert_file) != bool(https_key_file):
        raise CommandFailed("give both --https-cert-file and --https-key-file", EXIT_USAGE)
    from streamlog.client.extras import require_extra

    try:
        require_extra("sqs", "starlette", "uvicorn")
    except ModuleNotFoundError as error:
        raise CommandFailed(str(error)) from None
    tls = (https_cert_file, https_key_file) if https_cert_file and https_key_file else None
    run(_serve(address, keys_file, tls, target), target)


async def _serve(
    address: tuple[str, int], keys_file: Path | None, tls: tuple[Path, Path] | None, target: Target
) -> None:
    from streamlog.client import Client, Security
    from streamlog.client.connections.credential_files import read_file
    from streamlog.host.process import TooFewDescriptors, reserve_descriptors
    from streamlog.sqs.keys import Keys
    from streamlog.sqs.server import CONNECTIONS_MAX, serve

    def connect(key: str | None) -> Client:
        connection = target.connection()
        if key:
            own = target.security or Security()
            connection["security"] = replace(
                own, user=None, password=None, password_file=None, token_file=None, token=key
            )
        return Client(**connection, client_id="sqs-gateway")

    if tls:
        read_file("--https-cert-file", tls[0])
        read_file("--https-key-file", tls[1], secret=True)
    try:
        connections_max = min(CONNECTIONS_MAX, reserve_descriptors(open_files=0))
    except TooFewDescriptors as error:
        raise CommandFailed(f"{error.needed} open files must be allowed; see ulimit -n") from None
    async with aclosing(Keys(keys_file, connect)) as keys:
        await keys.try_cluster()
        with _listener(*address) as listener:
            host = f"[{address[0]}]" if ":" in address[0] else address[0]
            url = f"{'https' if tls else 'http'}://{host}:{listener.getsockname()[1]}"
            checked = "checked" if keys_file else "not checked"
            ready = (
                f"SQS and SNS at {url} for the cluster at {target.bootstrap}; signatures are {checked}\n"
                f"try: aws --endpoint-url {url} sqs create-queue --queue-name orders"
            )
            await serve(listener, keys, tls, connections_max, lambda: typer.echo(ready))


def _listener(host: str, port: int) -> socket.socket:
    family = socket.AF_INET6 if ":" in host else socket.AF_INET
    try:
        listener = socket.create_server((host, port), family=family)
    except OSError as error:
        raise CommandFailed(f"can not listen on {host}:{port}: {error}; see --listen") from None
    # Connections inherit it. Without it each answer would wait 40 ms between its head and its body.
    listener.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
    return listener


GATEWAY = Group(
    "gateway",
    "Serve the protocols of other brokers.",
    Command(
        "sqs",
        sqs,
        "streamlog gateway sqs --no-signatures",
        "streamlog gateway sqs --listen 0.0.0.0:9324 --keys-file sqs.keys",
    ),
)
