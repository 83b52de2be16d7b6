"""The `streamlog schema` commands that read and change the registry."""

from __future__ import annotations

import re
import sys
from dataclasses import asdict
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Final

import typer

from streamlog.cli.command import Command, Group
from streamlog.cli.confirm import confirm
from streamlog.cli.names import hint
from streamlog.cli.options import DryRun, Yes, number_option
from streamlog.cli.output import Output, OutputOption, counted, note, say, show
from streamlog.cli.schemas.importing import import_registry
from streamlog.cli.schemas.serve import serve
from streamlog.cli.target import Target
from streamlog.model.command_failure import EXIT_USAGE, CommandFailed
from streamlog.model.subjects import ALL_SUBJECTS, NUMBER_MAX, SCHEMA_BYTES_MAX

if TYPE_CHECKING:
    from streamlog.client import Admin, SchemaDefinition

_TYPES: Final = {".avsc": "AVRO", ".proto": "PROTOBUF"}
"""The types that a file's name implies. Both Avro schemas and JSON Schemas are kept as .json."""

Subject = Annotated[str, typer.Argument(metavar="SUBJECT", help="The name of the subject.")]
File = Annotated[
    str, typer.Argument(metavar="FILE", help="The file with the schema, or - for standard input.")
]
SchemaType = Annotated[
    str,
    typer.Option(
        "--type",
        metavar="TYPE",
        help="AVRO, PROTOBUF or JSON. It is not needed for a file named .avsc or .proto.",
    ),
]
References = Annotated[
    list[str] | None,
    typer.Option(
        "--reference",
        metavar="NAME=SUBJECT[:VERSION]",
        help="A schema that this one uses under NAME; may be repeated. The version defaults to the"
        " latest.",
    ),
]
Deleted = Annotated[bool, typer.Option("--deleted", help="Include soft-deleted versions.")]


async def list_subjects(
    admin: Admin,
    prefix: Annotated[
        str, typer.Argument(metavar="[PREFIX]", help="List only names that begin with this text.")
    ] = "",
    deleted: Deleted = False,
    output: OutputOption = Output.TABLE,
) -> None:
    """List the subjects, each with its latest version."""
    rows = list(map(asdict, await admin.list_subjects(prefix, include_deleted=deleted)))
    show(rows, output, none="no subjects; 'streamlog schema register' adds one")


async def versions(
    admin: Admin, subject: Subject, deleted: Deleted = False, output: OutputOption = Output.TABLE
) -> None:
    """List the versions of a subject."""
    found = await admin.list_subject_versions(subject, include_deleted=deleted)
    show(list(map(asdict, found)), output, none="")


async def get(
    admin: Admin,
    subject: Annotated[
        str, typer.Argument(metavar="[SUBJECT]", help="The name of the subject.")
    ] = "",
    version: Annotated[
        int | None, number_option(high=NUMBER_MAX, meaning="The version. Default: the latest.")
    ] = None,
    schema_id: Annotated[
        int | None,
        number_option("--id", high=NUMBER_MAX, meaning="The schema's id, instead of a subject."),
    ] = None,
    deleted: Deleted = False,
    output: OutputOption = Output.TABLE,
) -> None:
    """Print a schema, by its subject or by its id."""
    if bool(subject) == bool(schema_id) or (schema_id and version):
        raise CommandFailed("give either a subject, with or without --version, or --id", EXIT_USAGE)
    if schema_id:
        schema = await admin.get_schema(schema_id)
        content = {"schema_id": schema_id, "schema": asdict(schema)}
    else:
        found = await admin.get_subject_version(
            subject, version or "latest", include_deleted=deleted
        )
        schema, content = found.schema, asdict(found)
    say(schema.text.removesuffix("\n"), content, output)


async def register(
    admin: Admin,
    subject: Subject,
    file: File,
    schema_type: SchemaType = "",
    references: References = None,
    normalize: Annotated[
        bool, typer.Option("--normalize", help="Ignore order that has no meaning in the schema.")
    ] = False,
    output: OutputOption = Output.TABLE,
) -> None:
    """Add a schema to a subject as its next version.

    Nothing changes if the subject has the schema already. Serializers look for the subject
    TOPIC-value, or TOPIC-key for keys.
    """
    schema = _definition(file, schema_type, references)
    added = await admin.register_schema(subject, schema, normalize=normalize)
    text = f"the schema is version {added.version} of {subject}, with the id {added.schema_id}"
    say(text, asdict(added), output)
    if subject.endswith("-key") and added.version > 1:
        note(
            "each version of a key schema gives the same key other bytes, and often another"
            " partition; tombstones, compaction and 'streamlog topic erase' miss the records whose"
            " keys were written with another version"
        )


async def check(
    admin: Admin,
    subject: Subject,
    file: File,
    schema_type: SchemaType = "",
    references: References = None,
    output: OutputOption = Output.TABLE,
) -> None:
    """Test whether a schema is compatible with a subject.

    The command registers nothing. It lists the incompatibilities and exits with code 1 if there are
    any. A subject without versions accepts every valid schema, and the command says so.
    """
    schema = _definition(file, schema_type, references)
    problems = await admin.check_compatibility(subject, schema)
    advice = "" if problems else await _hint_without_versions(admin, subject)
    text = "\n".join(problems) or f"the schema is compatible with {subject}"
    if advice:
        text = f"subject {subject!r} has no versions, so the schema would be its first; {advice}"
    content = {"subject": subject, "compatible": not problems, "problems": problems}
    say(text, content | {"has_versions": not advice}, output)
    if problems:
        raise CommandFailed(f"the schema is not compatible with {subject}")


async def delete(
    admin: Admin,
    target: Target,
    subject: Subject,
    version: Annotated[
        int | None, number_option(high=NUMBER_MAX, meaning="Delete only this version.")
    ] = None,
    permanent: Annotated[
        bool,
        typer.Option(
            "--permanent",
            help="Remove versions that are already soft-deleted. Records that were written with"
            " them may become unreadable.",
        ),
    ] = False,
    dry_run: DryRun = False,
    yes: Yes = False,
    output: OutputOption = Output.TABLE,
) -> None:
    """Delete a subject, or one of its versions.

    The deletion is soft by default, so consumers can still get the schemas by their ids.
    """
    remove = partial(admin.delete_subject, subject, version=version, permanent=permanent)
    how = "permanently delete" if permanent else "soft-delete"
    numbers = await remove(validate_only=True)
    if not dry_run:
        what = f"version {version}" if version else counted(len(numbers), "version")
        await confirm(f"{how} {what} of {subject} at {target.bootstrap}?", yes=yes)
        numbers = await remove()
    done = f"would {how}" if dry_run else f"{how}d"
    content = {"subject": subject, "versions": numbers, "permanent": permanent, "dry_run": dry_run}
    say(f"{done} {counted(len(numbers), 'version')} of {subject}", content, output)


async def config(
    admin: Admin,
    subject: Annotated[
        str,
        typer.Argument(
            metavar="[SUBJECT]",
            help="The name of the subject. Without it, the command applies to the defaults for all"
            " subjects.",
            show_default=False,
        ),
    ] = ALL_SUBJECTS,
    compatibility: Annotated[
        str | None,
        typer.Option(
            metavar="LEVEL",
            help="BACKWARD, FORWARD or FULL, each with or without _TRANSITIVE, or NONE.",
        ),
    ] = None,
    normalize: Annotated[
        bool | None,
        typer.Option(
            "--normalize/--no-normalize", help="Whether to ignore order that has no meaning."
        ),
    ] = None,
    mode: Annotated[
        str | None,
        typer.Option(
            "--mode", metavar="MODE", help="READWRITE, READONLY, READONLY_OVERRIDE or IMPORT."
        ),
    ] = None,
    unset: Annotated[
        list[str] | None,
        typer.Option(
            metavar="NAME",
            help="Return compatibility, normalize or mode to its default; may be repeated.",
        ),
    ] = None,
    force: Annotated[
        bool, typer.Option("--force", help="Enter the mode IMPORT although versions exist.")
    ] = False,
    output: OutputOption = Output.TABLE,
) -> None:
    """Show or change the compatibility level and the mode."""
    if unset or (compatibility, normalize, mode) != (None, None, None):
        now = await admin.alter_subject_config(
            subject,
            compatibility=compatibility,
            normalize=normalize,
            mode=mode,
            unset=unset or (),
            force=force,
        )
    else:
        now = await admin.get_subject_config(subject)
    rows = [
        {"setting": name, "value": getattr(now, name), "overridden": name in now.overridden}
        for name in ("compatibility", "normalize", "mode")
    ]
    show(rows, output, none="")
    if subject != ALL_SUBJECTS and (advice := await _hint_without_versions(admin, subject)):
        note(f"subject {subject!r} has no versions; {advice}")


async def _hint_without_versions(admin: Admin, subject: str) -> str:
    """Return advice if a subject is known to have no versions, and otherwise an empty string."""
    from streamlog.client import PermissionDenied, SchemaUnknown

    try:
        await admin.list_subject_versions(subject)
    except SchemaUnknown:
        return hint("schema", subject, [each.subject for each in await admin.list_subjects()])
    except PermissionDenied:
        pass  # The command itself may need another permission than DESCRIBE.
    return ""


def _definition(file: str, schema_type: str, references: list[str] | None) -> SchemaDefinition:
    from streamlog.client import SchemaDefinition, SchemaReference

    if not (schema_type := schema_type or _TYPES.get(Path(file).suffix.lower(), "")):
        raise CommandFailed("give --type AVRO, --type PROTOBUF or --type JSON", EXIT_USAGE)
    found = []
    for text in references or ():
        if not (parts := re.fullmatch(r"(.+?)=(.+?)(?::([0-9]{1,10}))?", text)):
            why = f"--reference {text!r} is not NAME=SUBJECT or NAME=SUBJECT:VERSION"
            raise CommandFailed(why, EXIT_USAGE)
        found.append(SchemaReference(parts[1], parts[2], int(parts[3]) if parts[3] else None))
    return SchemaDefinition(_read(file), schema_type, tuple(found))


def _read(file: str) -> str:
    try:
        with sys.stdin.buffer if file == "-" else Path(file).open("rb") as opened:
            content = opened.read(SCHEMA_BYTES_MAX + 1)
        if len(content) > SCHEMA_BYTES_MAX:
            why = (
                f"{file} has more than {SCHEMA_BYTES_MAX:,} bytes, which is the limit for a schema"
            )
            raise CommandFailed(why, EXIT_USAGE)
        return content.decode("utf-8-sig")
    except OSError as error:
        raise CommandFailed(f"cannot read {file}: {error.strerror}", EXIT_USAGE) from None
    except UnicodeDecodeError:
        raise CommandFailed(f"{file} is not UTF-8 text", EXIT_USAGE) from None


SCHEMA = Group(
    "schema",
    "Manage and serve the schema registry.",
    Command("list", list_subjects, "streamlog schema list", "streamlog schema list orders"),
    Command("versions", versions, "streamlog schema versions orders-value"),
    Command("get", get, "streamlog schema get orders-value", "streamlog schema get --id 7"),
    Command(
        "register",
        register,
        "streamlog schema register orders-value order.avsc",
        "streamlog schema register orders-value order.proto --reference money.proto=money:2",
    ),
    Command("check", check, "streamlog schema check orders-value order.json --type JSON"),
    Command(
        "delete",
        delete,
        "streamlog schema delete orders-value --version 1",
        "streamlog schema delete orders-value --version 1 --permanent",
    ),
    Command(
        "config",
        config,
        "streamlog schema config",
        "streamlog schema config orders-value --compatibility FULL_TRANSITIVE",
    ),
    Command("import", import_registry, "streamlog schema import https://registry.example.com"),
    Command(
        "serve",
        serve,
        "streamlog schema serve",
        "streamlog schema serve --bind 0.0.0.0:8081 --https-cert-file registry.crt"
        " --https-key-file registry.key",
    ),
)
