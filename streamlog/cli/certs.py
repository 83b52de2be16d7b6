"""The `streamlog certs` commands. They work on files and never contact a cluster."""

from __future__ import annotations

import ipaddress
import re
from datetime import timedelta
from enum import StrEnum
from pathlib import Path
from typing import Annotated, Final

import typer

from streamlog.cli.command import CliCommand, CommandGroup
from streamlog.cli.options import ID_MAX, number_option
from streamlog.cli.output import OutputFormat, OutputOption, format_table, print_result
from streamlog.model.command_failure import EXIT_FAILED, EXIT_USAGE, CommandFailed
from streamlog.model.settings.host import NODE_ID_STEP, PROCESSES_MAX, default_node_ids

VALID_DAYS_DEFAULT: Final = 365
VALID_DAYS_MAX: Final = 3_650
_DNS_NAME: Final = re.compile(r"(?=.{1,253}$)(\*\.)?([\w-]{1,63}\.)*(?!\d+$)[\w-]{1,63}", re.ASCII)
_CLIENT_COMMON_NAME_PATTERN: Final = re.compile(r"[a-zA-Z0-9._@-]{1,64}")

DirectoryArgument = Annotated[
    Path,
    typer.Argument(
        metavar="DIR", help="The directory with the CAs and a folder for each node and client."
    ),
]
DaysOption = Annotated[
    int, number_option(high=VALID_DAYS_MAX, meaning="How many days the certificates are valid.")
]


class CaRotationStep(StrEnum):
    """The steps of a CA rotation, in order."""

    TRUST = "trust"
    REISSUE = "reissue"
    DROP = "drop"


def init_certificates(
    root: DirectoryArgument,
    nodes: Annotated[
        list[str] | None,
        typer.Option(
            "--node",
            metavar="ID=HOST,...",
            help="A node id with every host name and IP address of that node; may be repeated.",
        ),
    ] = None,
    clients: Annotated[
        list[str] | None,
        typer.Option(
            "--client",
            metavar="USER",
            help="A user who logs in with a certificate; may be repeated.",
        ),
    ] = None,
    processes: Annotated[
        int,
        number_option(
            high=PROCESSES_MAX,
            meaning="How many processes each --node runs. Each process gets its own folder.",
        ),
    ] = 1,
    days: DaysOption = VALID_DAYS_DEFAULT,
    output: OutputOption = OutputFormat.TABLE,
) -> None:
    """Create CAs, and certificates for nodes and clients.

    The CAs are valid for ten years. Existing files are never overwritten, so you can run the
    command again to add nodes and clients.
    """
    from streamlog.tools.certs import directory

    if not nodes and not clients:
        raise CommandFailed("name at least one --node ID=HOST or --client USER", EXIT_USAGE)
    for user in clients or ():
        if not _CLIENT_COMMON_NAME_PATTERN.fullmatch(user):
            raise CommandFailed(
                f"--client {user!r} is not 1 to 64 characters of [a-zA-Z0-9._@-]", EXIT_USAGE
            )
    created_paths = directory.init(
        root, _parse_hosts_by_node(nodes or [], processes), clients or (), timedelta(days)
    )
    usage_by_kind = {
        "ca": f"the keys of the CAs, for you alone; clients get {root / 'ca.crt'}",
        "node": "copy it to that node, as its certs.dir"
        if processes == 1
        else "a host's first folder is its certs.dir, and the others become its subfolders",
        "client": "for --ca-file, --cert-file and --key-file at a grpc-mtls listener",
    }
    lines = [f"made {path}: {usage_by_kind[path.name.partition('-')[0]]}" for path in created_paths]
    print_result(
        "\n".join(lines) or "all of them exist already",
        {"made": list(map(str, created_paths))},
        output,
    )


def renew_certificates(
    root: DirectoryArgument,
    rotate_ca: Annotated[
        CaRotationStep | None,
        typer.Option(
            help="Run one of the three steps that replace the CAs. trust adds new CAs, "
            "reissue replaces all keys and certificates with ones that they sign, and "
            "drop removes the old CAs. Distribute the files after each step."
        ),
    ] = None,
    days: DaysOption = VALID_DAYS_DEFAULT,
    output: OutputOption = OutputFormat.TABLE,
) -> None:
    """Renew all certificates, or rotate the CAs.

    Each file is replaced atomically. A renewal keeps the keys and names. Nodes do not need a
    restart.
    """
    from streamlog.tools.certs import directory

    match rotate_ca:
        case None:
            written_paths = directory.renew(root, timedelta(days))
            next_step = None
        case CaRotationStep.TRUST:
            written_paths = directory.trust_new_cas(root)
            next_step = CaRotationStep.REISSUE
        case CaRotationStep.REISSUE:
            written_paths = directory.reissue_by_new_cas(root, timedelta(days))
            next_step = CaRotationStep.DROP
        case CaRotationStep.DROP:
            written_paths = directory.drop_old_cas(root)
            next_step = None
    lines = [f"replaced {path}" for path in written_paths]
    lines.append("Copy the folders to their nodes and clients; a node reads them within 10 s.")
    if next_step:
        lines.append(f"Only when every node and client has read them: --rotate-ca {next_step}")
    print_result(
        "\n".join(lines),
        {"replaced": list(map(str, written_paths)), "next_step": next_step},
        output,
    )


def show_certificates(
    path: Annotated[
        Path,
        typer.Argument(
            metavar="PATH",
            help="The directory created by 'certs init', one of its folders, or a PEM file.",
        ),
    ],
    output: OutputOption = OutputFormat.TABLE,
) -> None:
    """Show certificates and their problems.

    The exit code is 1 if a certificate has a problem or is due for renewal.
    """
    from streamlog.tools.certs.inspection import inspect

    rows = inspect(path)
    table_rows = [row | {"problems": "; ".join(row["problems"]) or None} for row in rows]
    print_result(
        format_table(table_rows, [name for name in rows[0] if name != "issuer"]), rows, output
    )
    if any(row["problems"] for row in rows):
        raise typer.Exit(EXIT_FAILED)


def _parse_hosts_by_node(node_options: list[str], processes_per_host: int) -> dict[int, list[str]]:
    hosts_by_node: dict[int, list[str]] = {}
    for node_option in node_options:
        node_match = re.fullmatch(r"([0-9]{1,10})=(.+)", node_option)
        if node_match is None or not 1 <= (node_id := int(node_match[1])) <= ID_MAX:
            raise CommandFailed(
                f"--node {node_option!r} is not ID=HOST,... with an id of 1 to {ID_MAX}", EXIT_USAGE
            )
        if node_id in hosts_by_node:
            raise CommandFailed(f"--node {node_id} is given twice", EXIT_USAGE)
        if processes_per_host > 1 and node_id >= NODE_ID_STEP:
            reason = (
                f"with --processes, give the id of the host's first node, 1 to {NODE_ID_STEP - 1}"
            )
            raise CommandFailed(f"--node {node_id}: {reason}", EXIT_USAGE)
        hosts = [_parse_host(host.strip()) for host in node_match[2].split(",")]
        hosts_by_node |= dict.fromkeys(default_node_ids(node_id, processes_per_host), hosts)
    return hosts_by_node


def _parse_host(host: str) -> str:
    try:
        address = ipaddress.ip_address(host.strip("[]"))
        if not address.is_unspecified:
            return str(address)
    except ValueError:
        if _DNS_NAME.fullmatch(host):
            return host.lower()
    raise CommandFailed(
        f"--node: {host!r} is not a DNS name (in ASCII) or a reachable IP address; give "
        "the hosts that the node advertises, without ports",
        EXIT_USAGE,
    )


CERTS = CommandGroup(
    "certs",
    "Create, renew and check TLS certificates.",
    CliCommand(
        "init",
        init_certificates,
        "streamlog certs init certs --node 1=one.example.org,10.0.0.1 --node 2=10.0.0.2",
        "streamlog certs init certs --client admin",
    ),
    CliCommand(
        "renew",
        renew_certificates,
        "streamlog certs renew certs",
        "streamlog certs renew certs --rotate-ca trust",
    ),
    CliCommand(
        "show",
        show_certificates,
        "streamlog certs show certs",
        "streamlog certs show certs/node-1 -o json",
    ),
)
