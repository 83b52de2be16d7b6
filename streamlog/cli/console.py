"""`streamlog console`: the web console of a cluster, until Ctrl-C."""

from __future__ import annotations

import os
import socket
from contextlib import AsyncExitStack
from pathlib import Path
from typing import Annotated, Any, Final

import typer

from streamlog.cli import security
from streamlog.cli.command import Command
from streamlog.cli.completion import complete_profiles
from streamlog.cli.failure import EXIT_USAGE, CommandFailed
from streamlog.cli.target import BOOTSTRAP_VARIABLE, DEFAULT, resolve_target
from streamlog.model.settings.address import is_loopback, split_address

BIND: Final = "127.0.0.1:8080"


def lacking_extra() -> str:
    """What to install for the console; empty: nothing."""
    from streamlog.client.extras import require_extra

    try:
        require_extra("console", "starlette", "jinja2", "uvicorn")
    except ModuleNotFoundError as error:
        return str(error)
    return ""


def console(
    bind: Annotated[
        str, typer.Option(metavar="HOST:PORT", help="Where browsers connect; port 0: any free one.")
    ] = BIND,
    read_only: Annotated[
        bool, typer.Option("--read-only", help="Refuse every change, whoever logs in.")
    ] = False,
    allow_host: Annotated[
        list[str] | None,
        typer.Option(
            metavar="NAME",
            help="A DNS name under which the console is opened; may be repeated. localhost, IP"
            " addresses and the host of --bind are always allowed.",
        ),
    ] = None,
    https_cert_file: Annotated[
        Path | None, typer.Option(metavar="FILE", help="Serve HTTPS with this PEM certificate.")
    ] = None,
    https_key_file: Annotated[Path | None, typer.Option(metavar="FILE", help="Its key.")] = None,
    bootstrap: Annotated[
        str | None,
        typer.Option(
            "--bootstrap",
            "-b",
            metavar="ADDRESSES",
            help=f"Nodes of the cluster. Default: {BOOTSTRAP_VARIABLE}, else the profile's, else"
            f" {DEFAULT}.",
        ),
    ] = None,
    profile: Annotated[
        str | None,
        typer.Option(
            metavar="NAME",
            help="Take addresses and CA from this profile; its login is never used.",
            autocompletion=complete_profiles,
        ),
    ] = None,
    ca_file: Annotated[str | None, security.option("ca_file")] = None,
    tls: Annotated[bool | None, security.option("tls")] = None,
) -> None:
    """Serve the web console of a cluster until Ctrl-C.

    It shows health, topics, records, groups, queues and rights. The console has no login of its own:
    each visitor logs in as a user of the cluster, and the nodes decide what that user may do.
    """
    if lacking := lacking_extra():
        raise CommandFailed(lacking)
    if (https_cert_file is None) != (https_key_file is None):
        raise CommandFailed("--https-cert-file and --https-key-file belong together", EXIT_USAGE)
    if (address := split_address(bind)) is None:
        raise CommandFailed(f"--bind {bind!r} is not host:port, such as {BIND}", EXIT_USAGE)
    if wrong := [name for name in allow_host or () if ":" in name or "/" in name]:
        raise CommandFailed(f"--allow-host {wrong[0]!r} is more than a host's name", EXIT_USAGE)
    target = resolve_target(bootstrap, profile, os.environ)
    texts = security.merged({"ca_file": ca_file, "tls": tls}, os.environ, target.of_profile)
    trust = {key: text for key, text in texts.items() if key in ("ca_file", "tls")}
    https = (https_cert_file, https_key_file) if https_cert_file and https_key_file else None
    host = address[0]
    try:
        family = socket.AF_INET6 if ":" in host else socket.AF_INET
        listener = socket.create_server(address, family=family)
    except OSError as error:
        raise CommandFailed(
            f"can not listen at {bind}: {error.strerror.partition(' (')[0] if error.strerror else error};"
            " choose another address with --bind"
        ) from None
    if not is_loopback(host) and not https:
        typer.echo(
            "note: passwords and records cross the network in clear text; give --https-cert-file,"
            " or put a proxy with TLS in front",
            err=True,
        )
    where = f"http{'s' if https else ''}://{bind.rpartition(':')[0]}:{listener.getsockname()[1]}"
    with listener:
        _serve(
            f"Console: {where}\n  of the cluster at {target.bootstrap}"
            f"{', read-only' if read_only else ''}\nCtrl-C stops it.",
            listener,
            target.bootstrap,
            security.security_of(trust, ask=False),
            host_names=[host, *(allow_host or ())],
            read_only=read_only,
            https=https,
        )


def _serve(greeting: str, *arguments: Any, **options: Any) -> None:
    from streamlog.console.server import serving
    from streamlog.host import process

    async def main() -> None:
        stop = process.stop_signal()
        async with AsyncExitStack() as stack:
            try:
                await stack.enter_async_context(serving(*arguments, **options))
            except ValueError as error:
                raise CommandFailed(security.with_flags(str(error)), EXIT_USAGE) from None
            except OSError as error:
                told = f"--https-cert-file and --https-key-file can not be used: {error}"
                raise CommandFailed(told, EXIT_USAGE) from None
            typer.echo(greeting)
            await stop.wait()

    process.run(main)


COMMAND: Final = Command(
    "console",
    console,
    "streamlog console",
    "streamlog console --profile prod --read-only",
    "streamlog console --bind 0.0.0.0:8443 --allow-host console.example.com"
    " --https-cert-file console.crt --https-key-file console.key",
)
