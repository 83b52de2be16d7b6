"""The options of `produce` and `schedule add` that choose the schemas of keys and values."""

from __future__ import annotations

import os
from dataclasses import dataclass
from typing import TYPE_CHECKING, Annotated

import typer

from streamlog.cli.option_groups import OptionGroup
from streamlog.cli.options import number_option
from streamlog.cli.remote import new_command_client
from streamlog.cli.target import TargetCluster
from streamlog.model.command_failure import EXIT_USAGE, CommandFailed
from streamlog.model.subjects import ID_AND_VERSION_MAX

if TYPE_CHECKING:
    from streamlog.client import SchemaSerializer


@dataclass(frozen=True, slots=True, kw_only=True)
class SchemaOptions(OptionGroup):
    """The options that choose the registered schemas with which keys and values are encoded."""

    value_subject: Annotated[
        str | None,
        typer.Option(
            metavar="SUBJECT",
            help="Encode each value, which is JSON or a CSV row, with the schema of this subject.",
        ),
    ] = None
    value_version: Annotated[
        int | None,
        number_option(
            high=ID_AND_VERSION_MAX, meaning="The version of --value-subject. Default: the latest."
        ),
    ] = None
    value_message: Annotated[
        str | None,
        typer.Option(
            metavar="NAME", help="The Protobuf message of --value-subject. Default: the first one."
        ),
    ] = None
    key_subject: Annotated[
        str | None,
        typer.Option(
            metavar="SUBJECT",
            help="Encode each key, which is JSON or plain text, with the schema of this subject.",
        ),
    ] = None
    key_version: Annotated[
        int | None,
        number_option(
            high=ID_AND_VERSION_MAX, meaning="The version of --key-subject. Default: the latest."
        ),
    ] = None
    key_message: Annotated[
        str | None,
        typer.Option(
            metavar="NAME", help="The Protobuf message of --key-subject. Default: the first one."
        ),
    ] = None

    def for_key(self) -> SchemaChoice:
        """Return the schema that was chosen for keys. Raises CommandFailed."""
        return SchemaChoice("key", self.key_subject, self.key_version, self.key_message)

    def for_value(self) -> SchemaChoice:
        """Return the schema that was chosen for values. Raises CommandFailed."""
        return SchemaChoice("value", self.value_subject, self.value_version, self.value_message)


@dataclass(frozen=True, slots=True)
class SchemaChoice:
    """The subject, version and Protobuf message that select the schema for keys or for values.

    Creating one raises CommandFailed if a version or a message is given without a subject.
    """

    part: str
    """The part of the record that the schema is for, which is either "key" or "value"."""
    subject: str | None
    version: int | None
    message: str | None

    def __post_init__(self) -> None:
        for name in ("version", "message"):
            if self.subject is None and getattr(self, name) is not None:
                raise CommandFailed(f"--{self.part}-{name} needs --{self.part}-subject", EXIT_USAGE)

    async def fetch_serializer(self, target: TargetCluster) -> SchemaSerializer | None:
        """Fetch the chosen schema and return its serializer, or return None if no subject was given.

        Raises ClientError or CommandFailed.
        """
        if self.subject is None:
            return None
        async with new_command_client(target) as client:
            try:
                return await client.serializer(
                    self.subject, version=self.version, message=self.message
                )
            except ModuleNotFoundError as error:
                raise CommandFailed(f"--{self.part}-subject: {error}") from None
            except ValueError as error:
                raise CommandFailed(f"--{self.part}-message: {error}", EXIT_USAGE) from None

    async def encode_argument(self, target: TargetCluster, argument: str) -> bytes:
        """Encode a command-line argument with the schema, if any. Raises ClientError or CommandFailed."""
        data = os.fsencode(argument)
        if (serializer := await self.fetch_serializer(target)) is None:
            return data
        from streamlog.tools.record_formats.parser import LineUnreadable
        from streamlog.tools.record_formats.schema_input import encode_with_schema

        try:
            return encode_with_schema(serializer, data, self.part)
        except LineUnreadable as error:
            raise CommandFailed(f"the record is not valid: {error}", EXIT_USAGE) from None
