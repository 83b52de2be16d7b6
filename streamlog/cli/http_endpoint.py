"""The options and the socket of commands that serve HTTP. Failures raise CommandFailed."""

from __future__ import annotations

import os
import socket
from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, NamedTuple

import typer

from streamlog.cli import security
from streamlog.cli.completion import complete_profiles
from streamlog.cli.option_groups import OptionGroup
from streamlog.cli.remote import BootstrapOption
from streamlog.cli.target import resolve_target
from streamlog.model.command_failure import EXIT_USAGE, CommandFailed
from streamlog.model.hosts import is_loopback, split_address

if TYPE_CHECKING:
    from streamlog.client import Security

BindOption = Annotated[
    str,
    typer.Option(metavar="HOST:PORT", help="The address to listen on. Port 0 picks a free port."),
]
CertFileOption = Annotated[
    Path | None, typer.Option(metavar="FILE", help="Serve HTTPS with this PEM certificate.")
]
KeyFileOption = Annotated[
    Path | None, typer.Option(metavar="FILE", help="The private key of the HTTPS certificate.")
]


class HttpEndpoint(NamedTuple):
    """An address to serve HTTP on. `https` holds the certificate and key files, if any."""

    host: str
    port: int
    https: tuple[Path, Path] | None = None

    @classmethod
    def from_options(cls, bind: str, cert_file: Path | None, key_file: Path | None) -> HttpEndpoint:
        """Build an endpoint from `--bind`, `--https-cert-file` and `--https-key-file`."""
        from streamlog.client.connections.credential_files import read_pem_file

        if (address := split_address(bind)) is None:
            raise CommandFailed(
                f"--bind {bind!r} is not host:port, such as 127.0.0.1:8080", EXIT_USAGE
            )
        if not (cert_file or key_file):
            return cls(*address)
        if not (cert_file and key_file):
            raise CommandFailed(
                "--https-cert-file and --https-key-file must be given together", EXIT_USAGE
            )
        try:
            read_pem_file("--https-cert-file", cert_file)
            read_pem_file("--https-key-file", key_file, secret=True)
        except ValueError as error:
            raise CommandFailed(str(error), EXIT_USAGE) from None
        return cls(*address, (cert_file, key_file))

    @property
    def is_exposed(self) -> bool:
        """Whether the host is not a loopback address, so that other machines may be able to connect."""
        return not is_loopback(self.host)

    def listen(self) -> socket.socket:
        """Open the listening socket, which the caller must close."""
        family = socket.AF_INET6 if ":" in self.host else socket.AF_INET
        try:
            listening_socket = socket.create_server((self.host, self.port), family=family)
        except OSError as error:
            raise self.to_bind_failure(error) from None
        # Connections inherit this option. Without it, each response would stall for 40 ms between
        # its headers and its body.
        listening_socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        return listening_socket

    def to_bind_failure(self, error: OSError) -> CommandFailed:
        """Convert the OSError of a failed bind into CommandFailed, with advice to use `--bind`."""
        reason = os.strerror(error.errno) if error.errno and error.errno > 0 else str(error)
        advice = "choose another address with --bind"
        return CommandFailed(f"cannot listen at {self.host}:{self.port}: {reason}; {advice}")

    def url(self, listener: socket.socket) -> str:
        """Return the URL with the port that the listener is actually bound to."""
        host = f"[{self.host}]" if ":" in self.host else self.host
        return f"{'https' if self.https else 'http'}://{host}:{listener.getsockname()[1]}"


@dataclass(frozen=True, slots=True, kw_only=True)
class ClusterOptionsWithoutLogin(OptionGroup):
    """The connection options of a command that serves HTTP or gRPC, such as `streamlog console`.

    They include no credentials, because each client of that server logs in to the cluster itself.
    """

    bootstrap: BootstrapOption = None
    profile: Annotated[
        str | None,
        typer.Option(
            metavar="NAME",
            help="Use the addresses and the CA of this profile. Its login is never used.",
            autocompletion=complete_profiles,
        ),
    ] = None
    ca_file: Annotated[str | None, security.security_option("ca_file")] = None
    tls: Annotated[bool | None, security.security_option("tls")] = None

    def resolve_bootstrap_and_tls(self) -> tuple[str, Security, security.SettingSources]:
        """Return the cluster's bootstrap addresses, its TLS settings, and where each setting was given.

        The TLS settings include no credentials. Error messages use the third value to name the option,
        environment variable or profile that a setting came from.
        """
        target = resolve_target(self.bootstrap, self.profile, os.environ)
        if target.note:
            typer.echo(f"note: {target.note}", err=True)
        tls_options = {"ca_file": self.ca_file, "tls": self.tls}
        security_settings = security.merge_security_settings(
            tls_options, os.environ, target.profile_security
        )
        tls_settings = {key: text for key, text in security_settings.items() if key in tls_options}
        setting_sources = security.find_setting_sources(
            tls_settings, tls_options, os.environ, target.profile_name
        )
        return (
            target.bootstrap,
            security.build_security(tls_settings, ask=False, sources=setting_sources),
            setting_sources,
        )


def install_hint_if_missing(extra_name: str, *modules: str) -> str:
    """Return advice to install the extra if starlette, uvicorn or one of `modules` is missing.

    Return "" if all of them are installed.
    """
    from streamlog.client.extras import require_extra

    try:
        require_extra(extra_name, "starlette", "uvicorn", *modules)
    except ModuleNotFoundError as error:
        return str(error)
    return ""
