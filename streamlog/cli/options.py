"""Options, arguments and help fragments that several commands share."""

from __future__ import annotations

import re
from collections.abc import Callable, Mapping
from typing import Annotated, Any

import typer

from streamlog.model.hosts import HOST_NAME_PATTERN

PARTITIONS_MAX = 10_000
"""The most partitions that a topic can have."""
REPLICAS_MAX = 7
"""The most replicas that a partition can have."""
RATE_MAX = 10_000_000
"""The highest rate per second that an option accepts."""
TIMEOUT_S_MAX = 10_000_000
ID_MAX = 2**31 - 1
"""The highest node id or partition number."""


def whole_number_parser(low: int, high: int | None = None) -> Callable[[str | int], int]:
    """Return a parser for integers from `low` to `high`. Its error names the value and the range."""
    range_text = f"{low} or more" if high is None else f"{low} to {high}"

    def parse(text: str | int) -> int:
        if isinstance(text, int):  # Typer also passes defaults through the parser.
            return text
        if re.fullmatch(r"-?[0-9]{1,19}", text):
            number = int(text)
            if number >= low and (high is None or number <= high):
                return number
        raise typer.BadParameter(f"{text!r} is not a whole number, {range_text}")

    return parse


def format_help_examples(*lines: str) -> str:
    """Format example command lines for the end of a command's help."""
    return "\n".join(["\b", "Examples:", *(f"  {line}" for line in lines)])


def template_fields_help(meanings_by_letter: Mapping[str, str]) -> str:
    """Return the help section that lists the placeholders and escapes of `--format` templates."""
    meanings_by_placeholder = {
        f"%{letter}": meaning for letter, meaning in meanings_by_letter.items()
    }
    meanings_by_placeholder |= {
        "%%": "percent",
        r"\t \n \r \0 \\": "tab, newline, carriage return, null, backslash",
        r"\xHH \uHHHH": "a byte, a character",
    }
    width = max(map(len, meanings_by_placeholder))
    table = [f"  {field:{width}}  {meaning}" for field, meaning in meanings_by_placeholder.items()]
    return "\n".join(["\b", "Fields of --format:", *table, "", ""])


def number_option(
    *names: str, low: int = 1, high: int | None = None, metavar: str = "N", meaning: str
) -> Any:
    """Return an option that takes an integer from `low` to `high`."""
    return typer.Option(
        *names, metavar=metavar, parser=whole_number_parser(low, high), help=meaning
    )


def number_argument(metavar: str, *, low: int = 1, high: int, meaning: str) -> Any:
    """Return an argument that is an integer from `low` to `high`."""
    return typer.Argument(metavar=metavar, parser=whole_number_parser(low, high), help=meaning)


def timeout_option(help_text: str) -> Any:
    """Return a `--timeout` option with the help text `help_text`."""
    return number_option(
        "--timeout", low=0, high=TIMEOUT_S_MAX, metavar="SECONDS", meaning=help_text
    )


def replication_factor_option(help_text: str, *, low: int = 1) -> Any:
    """Return a `--replication-factor` option with the help text `help_text`."""
    return number_option(
        "--replication-factor", "-r", low=low, high=REPLICAS_MAX, meaning=help_text
    )


def _parse_node_or_host(text: str) -> str:
    if re.fullmatch(r"[0-9]{1,10}", text) and 1 <= int(text) <= ID_MAX:
        return str(int(text))
    if HOST_NAME_PATTERN.fullmatch(text):
        return text
    raise typer.BadParameter(f"{text!r} is neither a node id from 1 to {ID_MAX} nor a host name.")


NodeOrHostArgument = Annotated[
    str,
    typer.Argument(
        metavar="NODE",
        callback=_parse_node_or_host,
        help="The id of a node, or the name of a host to select all its nodes.",
        show_default=False,
    ),
]
NodeIdArgument = Annotated[int, number_argument("NODE", high=ID_MAX, meaning="Id of the node.")]
PartitionsOption = Annotated[
    list[int] | None,
    number_option(
        "--partition", "-p", low=0, high=ID_MAX, meaning="Only this partition; may be repeated."
    ),
]
DryRunFlag = Annotated[
    bool, typer.Option("--dry-run", help="Validate the request without changing anything.")
]
YesFlag = Annotated[bool, typer.Option("--yes", "-y", help="Do not ask for confirmation.")]
ForceFlag = Annotated[
    bool, typer.Option("--force", help="Proceed even if partitions may lose their majority.")
]
WaitFlag = Annotated[
    bool,
    typer.Option(
        "--wait/--no-wait", help="Wait until the change is complete, or return once it is accepted."
    ),
]
TimeoutOption = Annotated[
    int | None,
    timeout_option(
        "How long to wait before exiting with code 1. The cluster continues the change "
        "anyway. Default: no limit."
    ),
]
