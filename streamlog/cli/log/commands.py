"""The commands `streamlog log dump` and `streamlog log verify`."""

from __future__ import annotations

import json
import logging
from pathlib import Path
from typing import Annotated, Any, Final

import typer

from streamlog.cli.command import CliCommand, CommandGroup
from streamlog.cli.escaping import printable
from streamlog.cli.output import OutputFormat, OutputOption, echo

_CLEANING_ORDER_TEMPLATES: Final = {
    "start": "start at offset {}",
    "rewrite_below": "rewrite below {}",
    "compact_below": "compact below {}",
    "required_below": "serve readers only once compacted below {}",
    "tombstones_below": "remove tombstones below {}",
    "erased_keys": "erase keys: {}",
    "in_store_below": "the object store has the records below {}",
}


def dump_log(
    paths: Annotated[
        list[Path],
        typer.Argument(metavar="PATH...", help="Segment files, or directories that contain them."),
    ],
    records: Annotated[
        bool, typer.Option("--records", help="Print the records of each batch too.")
    ] = False,
    everything: Annotated[
        bool,
        typer.Option(
            "--all",
            help="Print every segment file of a cleaned replica in full, including deleted records,"
            " cleaned records and leftover files.",
        ),
    ] = False,
    output: OutputOption = OutputFormat.TABLE,
    as_json: Annotated[
        bool, typer.Option("--json", help="The same as -o json: one object per line.", hidden=True)
    ] = False,
) -> None:
    """Print the batches in segment files.

    Each batch is validated. The command exits with code 1 at the first damaged one.

    For a replica that has been compacted, merged or erased from, it prints the records that readers
    get: first the cleaned records, and then those of its Raft log that are neither cleaned nor
    deleted. Outside a node's data directory, recently deleted records may appear too. Other
    replicas, and files that you name, are printed in full. Records that
    are only in the journal are not printed. The control batches include the cleaning orders,
    and the begin, commit and abort of each transaction. A batch that is marked 'transactional' counts
    only if the next of those for its producer is a commit.

    The field 'position' is a byte of the file. In a topic with dense offsets, 'log_positions' is the
    batch's range in the Raft log, and files are named by these positions.
    """
    from streamlog.tools.log_inspection.current_files import files_to_dump
    from streamlog.tools.log_inspection.dump import dump_file

    # The node's recovery runs in memory, and its log events are of no use here.
    logging.getLogger("streamlog").addHandler(logging.NullHandler())
    as_json = as_json or output is OutputFormat.JSON
    for file in files_to_dump(paths, everything=everything):
        path = file.path
        for batch_or_heading in dump_file(file, records=records):
            if isinstance(batch_or_heading, dict):
                echo(
                    json.dumps({"file": str(path)} | batch_or_heading)
                    if as_json
                    else _batch_as_text(batch_or_heading)
                )
            elif not as_json:
                echo(f"{path}: {batch_or_heading}")


def _batch_as_text(batch_fields: dict[str, Any]) -> str:
    records = batch_fields.pop("values", None)
    cleaning_order = batch_fields.pop("order", None)
    transaction_event = batch_fields.pop("transaction", None)
    header_line = "  ".join(f"{name} {value}" for name, value in batch_fields.items())
    if transaction_event is not None:
        transaction_template = "{event} of producer {producer_id}, epoch {producer_epoch}"
        if "serial" in transaction_event:
            transaction_template += ", number {serial} of {transactional_id}"
        return f"{header_line}\n    transaction: {printable(transaction_template.format_map(transaction_event))}"
    if cleaning_order is not None:
        order_descriptions = (
            template.format(cleaning_order[name])
            for name, template in _CLEANING_ORDER_TEMPLATES.items()
            if cleaning_order.get(name)
        )
        return f"{header_line}\n    order: {', '.join(order_descriptions)}"
    if records is None:
        return header_line
    return "\n".join(
        [
            header_line,
            *(
                printable(f"    {record['offset']}  {record['key']}  {record['value']}")
                for record in records
            ),
        ]
    )


def verify_log(
    paths: Annotated[
        list[Path],
        typer.Argument(
            metavar="PATH...",
            help="Data directories, directories that contain them, or segment files.",
        ),
    ],
    output: OutputOption = OutputFormat.TABLE,
) -> None:
    """Check the files of a stopped node for damage.

    The command verifies every checksum. It also checks that segments follow each other without
    gaps, that indexes and state files match them, and that everything the checkpoint and the
    journal refer to exists. The files of cleaned records must match their manifest, and reach the
    Raft log. It runs the node's recovery in memory and writes nothing.

    Each finding has one of these verdicts: 'ok'; 'normal after a crash' (the next start cleans it
    up); "not the node's" (the file is left alone); 'rebuilt at next start' (it is damaged, but no
    data is lost); or 'damaged', with what to do next. Damaged files are listed last.

    The exit code is 0 if nothing is damaged and 1 if something is. It is 2 if the check could not
    run, for example because a node is using the directory.
    """
    from streamlog.cli.log.verify import verify_paths

    verify_paths(paths, output)


LOG = CommandGroup(
    "log",
    "Print and verify the files of a stopped node.",
    CliCommand(
        "dump",
        dump_log,
        "streamlog log dump node-1",
        "streamlog log dump --records -o json FILE.segment",
    ),
    CliCommand(
        "verify",
        verify_log,
        "streamlog log verify node-1",
        "streamlog log verify var/cluster -o json",
    ),
)
