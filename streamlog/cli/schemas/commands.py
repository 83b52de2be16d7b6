"""The `streamlog schema` commands that read and change the registry."""

from __future__ import annotations

import re
import sys
from dataclasses import asdict
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, Final

import typer

from streamlog.cli.command import CliCommand, CommandGroup
from streamlog.cli.confirm import confirm
from streamlog.cli.names import unknown_name_hint
from streamlog.cli.options import DryRunFlag, YesFlag, number_option
from streamlog.cli.output import (
    OutputFormat,
    OutputOption,
    format_count,
    print_note,
    print_result,
    print_rows,
)
from streamlog.cli.schemas.importing import import_registry
from streamlog.cli.schemas.serve import run_registry_server
from streamlog.cli.target import TargetCluster
from streamlog.model.command_failure import EXIT_USAGE, CommandFailed
from streamlog.model.subjects import ALL_SUBJECTS, ID_AND_VERSION_MAX, SCHEMA_BYTES_MAX

if TYPE_CHECKING:
    from streamlog.client import Admin, SchemaDefinition

_TYPES_BY_SUFFIX: Final = {".avsc": "AVRO", ".proto": "PROTOBUF"}
"""The schema type that each file extension implies.

The extension .json implies none, because both Avro schemas and JSON Schemas use it.
"""

SubjectArgument = Annotated[str, typer.Argument(metavar="SUBJECT", help="The name of the subject.")]
SchemaFileArgument = Annotated[
    str, typer.Argument(metavar="FILE", help="The file with the schema, or - for standard input.")
]
SchemaTypeOption = Annotated[
    str,
    typer.Option(
        "--type",
        metavar="TYPE",
        help="AVRO, PROTOBUF or JSON. It is not needed for a file named .avsc or .proto.",
    ),
]
ReferencesOption = Annotated[
    list[str] | None,
    typer.Option(
        "--reference",
        metavar="NAME=SUBJECT[:VERSION]",
        help="A schema that this one uses under NAME; may be repeated. The version defaults to the"
        " latest.",
    ),
]
DeletedFlag = Annotated[bool, typer.Option("--deleted", help="Include soft-deleted versions.")]


async def list_subjects(
    admin: Admin,
    prefix: Annotated[
        str, typer.Argument(metavar="[PREFIX]", help="List only names that begin with this text.")
    ] = "",
    deleted: DeletedFlag = False,
    output: OutputOption = OutputFormat.TABLE,
) -> None:
    """List the subjects, each with its latest version."""
    rows = list(map(asdict, await admin.list_subjects(prefix, include_deleted=deleted)))
    print_rows(rows, output, none="no subjects; 'streamlog schema register' adds one")


async def list_versions(
    admin: Admin,
    subject: SubjectArgument,
    deleted: DeletedFlag = False,
    output: OutputOption = OutputFormat.TABLE,
) -> None:
    """List the versions of a subject."""
    versions = await admin.list_subject_versions(subject, include_deleted=deleted)
    print_rows(list(map(asdict, versions)), output, none="")


async def get_schema(
    admin: Admin,
    subject: Annotated[
        str, typer.Argument(metavar="[SUBJECT]", help="The name of the subject.")
    ] = "",
    version: Annotated[
        int | None,
        number_option(high=ID_AND_VERSION_MAX, meaning="The version. Default: the latest."),
    ] = None,
    schema_id: Annotated[
        int | None,
        number_option(
            "--id", high=ID_AND_VERSION_MAX, meaning="The schema's id, instead of a subject."
        ),
    ] = None,
    deleted: DeletedFlag = False,
    output: OutputOption = OutputFormat.TABLE,
) -> None:
    """Print a schema, by its subject or by its id."""
    if bool(subject) == bool(schema_id) or (schema_id and version):
        raise CommandFailed("give either a subject, with or without --version, or --id", EXIT_USAGE)
    if schema_id:
        schema = await admin.get_schema(schema_id)
        json_result = {"schema_id": schema_id, "schema": asdict(schema)}
    else:
        subject_version = await admin.get_subject_version(
            subject, version or "latest", include_deleted=deleted
        )
        schema = subject_version.schema
        json_result = asdict(subject_version)
    print_result(schema.text.removesuffix("\n"), json_result, output)


async def register_schema(
    admin: Admin,
    subject: SubjectArgument,
    file: SchemaFileArgument,
    schema_type: SchemaTypeOption = "",
    references: ReferencesOption = None,
    normalize: Annotated[
        bool, typer.Option("--normalize", help="Ignore order that has no meaning in the schema.")
    ] = False,
    output: OutputOption = OutputFormat.TABLE,
) -> None:
    """Add a schema to a subject as its next version.

    Nothing changes if the subject has the schema already. Serializers look for the subject
    TOPIC-value, or TOPIC-key for keys.
    """
    schema = _load_schema_definition(file, schema_type, references)
    registered_version = await admin.register_schema(subject, schema, normalize=normalize)
    text = f"the schema is version {registered_version.version} of {subject}, with the id {registered_version.schema_id}"
    print_result(text, asdict(registered_version), output)
    if subject.endswith("-key") and registered_version.version > 1:
        print_note(
            "each version of a key schema gives the same key other bytes, and often another"
            " partition; tombstones, compaction and 'streamlog topic erase' miss the records whose"
            " keys were written with another version"
        )


async def check_compatibility(
    admin: Admin,
    subject: SubjectArgument,
    file: SchemaFileArgument,
    schema_type: SchemaTypeOption = "",
    references: ReferencesOption = None,
    output: OutputOption = OutputFormat.TABLE,
) -> None:
    """Test whether a schema is compatible with a subject.

    The command registers nothing. It lists the incompatibilities and exits with code 1 if there are
    any. A subject without versions accepts every valid schema, and the command says so.
    """
    schema = _load_schema_definition(file, schema_type, references)
    problems = await admin.check_compatibility(subject, schema)
    unknown_subject_hint = "" if problems else await _hint_if_subject_unknown(admin, subject)
    text = "\n".join(problems) or f"the schema is compatible with {subject}"
    if unknown_subject_hint:
        text = f"subject {subject!r} has no versions, so the schema would be its first; {unknown_subject_hint}"
    json_result = {"subject": subject, "compatible": not problems, "problems": problems}
    print_result(text, json_result | {"has_versions": not unknown_subject_hint}, output)
    if problems:
        raise CommandFailed(f"the schema is not compatible with {subject}")


async def delete_subject(
    admin: Admin,
    target: TargetCluster,
    subject: SubjectArgument,
    version: Annotated[
        int | None, number_option(high=ID_AND_VERSION_MAX, meaning="Delete only this version.")
    ] = None,
    permanent: Annotated[
        bool,
        typer.Option(
            "--permanent",
            help="Remove versions that are already soft-deleted. Records that were written with"
            " them may become unreadable.",
        ),
    ] = False,
    dry_run: DryRunFlag = False,
    yes: YesFlag = False,
    output: OutputOption = OutputFormat.TABLE,
) -> None:
    """Delete a subject, or one of its versions.

    The deletion is soft by default, so consumers can still get the schemas by their ids.
    """
    delete_versions = partial(admin.delete_subject, subject, version=version, permanent=permanent)
    verb = "permanently delete" if permanent else "soft-delete"
    version_numbers = await delete_versions(validate_only=True)
    if not dry_run:
        versions_text = (
            f"version {version}" if version else format_count(len(version_numbers), "version")
        )
        await confirm(f"{verb} {versions_text} of {subject} at {target.bootstrap}?", yes=yes)
        version_numbers = await delete_versions()
    result_verb = f"would {verb}" if dry_run else f"{verb}d"
    json_result = {
        "subject": subject,
        "versions": version_numbers,
        "permanent": permanent,
        "dry_run": dry_run,
    }
    print_result(
        f"{result_verb} {format_count(len(version_numbers), 'version')} of {subject}",
        json_result,
        output,
    )


async def show_or_set_config(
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
    output: OutputOption = OutputFormat.TABLE,
) -> None:
    """Show or change the compatibility level and the mode."""
    if unset or (compatibility, normalize, mode) != (None, None, None):
        subject_config = await admin.alter_subject_config(
            subject,
            compatibility=compatibility,
            normalize=normalize,
            mode=mode,
            unset=unset or (),
            force=force,
        )
    else:
        subject_config = await admin.get_subject_config(subject)
    rows = [
        {
            "setting": name,
            "value": getattr(subject_config, name),
            "overridden": name in subject_config.overridden,
        }
        for name in ("compatibility", "normalize", "mode")
    ]
    print_rows(rows, output, none="")
    if subject != ALL_SUBJECTS and (advice := await _hint_if_subject_unknown(admin, subject)):
        print_note(f"subject {subject!r} has no versions; {advice}")


async def _hint_if_subject_unknown(admin: Admin, subject: str) -> str:
    """Return a hint, such as similar names, if the registry has no versions of this subject.

    Return "" if the subject has versions, or if the user may not list them.
    """
    from streamlog.client import PermissionDenied, SchemaUnknown

    try:
        await admin.list_subject_versions(subject)
    except SchemaUnknown:
        return unknown_name_hint(
            "schema", subject, [listing.subject for listing in await admin.list_subjects()]
        )
    except PermissionDenied:
        pass  # The command itself may need another permission than DESCRIBE.
    return ""


def _load_schema_definition(
    file: str, schema_type: str, references: list[str] | None
) -> SchemaDefinition:
    from streamlog.client import SchemaDefinition, SchemaReference

    if not (schema_type := schema_type or _TYPES_BY_SUFFIX.get(Path(file).suffix.lower(), "")):
        raise CommandFailed("give --type AVRO, --type PROTOBUF or --type JSON", EXIT_USAGE)
    parsed_references = []
    for text in references or ():
        if not (reference_match := re.fullmatch(r"(.+?)=(.+?)(?::([0-9]{1,10}))?", text)):
            error_message = f"--reference {text!r} is not NAME=SUBJECT or NAME=SUBJECT:VERSION"
            raise CommandFailed(error_message, EXIT_USAGE)
        parsed_references.append(
            SchemaReference(
                reference_match[1],
                reference_match[2],
                int(reference_match[3]) if reference_match[3] else None,
            )
        )
    return SchemaDefinition(_read_schema_file(file), schema_type, tuple(parsed_references))


def _read_schema_file(file: str) -> str:
    try:
        with sys.stdin.buffer if file == "-" else Path(file).open("rb") as schema_file:
            content = schema_file.read(SCHEMA_BYTES_MAX + 1)
        if len(content) > SCHEMA_BYTES_MAX:
            error_message = (
                f"{file} has more than {SCHEMA_BYTES_MAX:,} bytes, which is the limit for a schema"
            )
            raise CommandFailed(error_message, EXIT_USAGE)
        return content.decode("utf-8-sig")
    except OSError as error:
        raise CommandFailed(f"cannot read {file}: {error.strerror}", EXIT_USAGE) from None
    except UnicodeDecodeError:
        raise CommandFailed(f"{file} is not UTF-8 text", EXIT_USAGE) from None


SCHEMA = CommandGroup(
    "schema",
    "Manage and serve the schema registry.",
    CliCommand("list", list_subjects, "streamlog schema list", "streamlog schema list orders"),
    CliCommand("versions", list_versions, "streamlog schema versions orders-value"),
    CliCommand(
        "get", get_schema, "streamlog schema get orders-value", "streamlog schema get --id 7"
    ),
    CliCommand(
        "register",
        register_schema,
        "streamlog schema register orders-value order.avsc",
        "streamlog schema register orders-value order.proto --reference money.proto=money:2",
    ),
    CliCommand(
        "check", check_compatibility, "streamlog schema check orders-value order.json --type JSON"
    ),
    CliCommand(
        "delete",
        delete_subject,
        "streamlog schema delete orders-value --version 1",
        "streamlog schema delete orders-value --version 1 --permanent",
    ),
    CliCommand(
        "config",
        show_or_set_config,
        "streamlog schema config",
        "streamlog schema config orders-value --compatibility FULL_TRANSITIVE",
    ),
    CliCommand("import", import_registry, "streamlog schema import https://registry.example.com"),
    CliCommand(
        "serve",
        run_registry_server,
        "streamlog schema serve",
        "streamlog schema serve --bind 0.0.0.0:8081 --https-cert-file registry.crt"
        " --https-key-file registry.key",
    ),
)
