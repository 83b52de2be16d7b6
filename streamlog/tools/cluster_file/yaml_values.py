"""Reads YAML into values that know their line, without guessing their types.

PyYAML's loaders turn `no` into False and `010` into 8, keep only the last of two equal keys, and
forget the lines. This module therefore uses only PyYAML's parser. Every scalar stays text until the
caller, who knows the field, converts it.
"""

from __future__ import annotations

import json
import re
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace
from typing import Any, Final

import yaml

from streamlog.model.redaction import redact_and_truncate
from streamlog.model.text import similar_names

DEPTH_MAX: Final = 20
EXPANDED_CHARACTERS_MAX: Final = 32 << 20
"""The limit on a file's size with all its aliases written out."""
VALUE_OVERHEAD_CHARACTERS: Final = 16
"""What each value adds to a file's expanded size besides its text. This bounds the number of values."""
_WORD_PROCESSOR_CHARACTERS: Final = re.compile(
    r"^[\u201c\u201d\u201e\u2018\u2019]|^[\u00a0\u200b]|[\u00a0\u200b]$"
)
"""Matches the curly quotes and special spaces that word processors insert, and YAML does not know."""

_LOADER: Final = getattr(yaml, "CBaseLoader", yaml.BaseLoader)
_NULLS: Final = ("", "~", "null", "Null", "NULL")
_JSON_ESCAPE: Final = re.compile(r"(\\u(?i:d[89ab][0-9a-f]{2})\\u(?i:d[c-f][0-9a-f]{2}))|\\.")
"""An escape in JSON. The group matches a surrogate pair, which YAML's parser does not accept."""
_SYNTAX_ERROR_HINTS: Final = (
    (r"^\s*```", "remove the code fence (```) around the text"),
    (r"^\s*//", "a comment begins with #"),
    (r"^ *\t", "indent with spaces, not with tabs"),
    (r"\u00a0", "replace the no-break spaces with ordinary ones"),
    (r"(^|[\s\[])\*(?!\w)", "put * in quotes, as in '*'"),
)
"""Pairs of a pattern for a common YAML mistake, and the advice to add to the syntax error.

Each pattern is searched in the line that the parser refused, and in the line before it.
"""


class InvalidClusterFile(Exception):
    """A cluster file cannot be applied because of a mistake in one line."""

    def __init__(self, line: int, problem: str) -> None:
        super().__init__(f"line {line}: {problem}")


@dataclass(frozen=True, slots=True)
class YamlValue:
    """A parsed YAML scalar, list or mapping, with its line number.

    A method that expects one of these kinds raises InvalidClusterFile if the value is of another.
    """

    line: int
    content: str | list[YamlValue] | dict[str, YamlValue]
    name: str = "the file"
    """The key under which the value stands, for error messages."""
    is_null: bool = False

    def refusal(self, allowed_description: str) -> InvalidClusterFile:
        """Return an InvalidClusterFile error that quotes this value, and says what to give instead.

        `allowed_description` describes the values that are allowed, such as "a single value".
        """
        if isinstance(self.content, str):
            value_description = (
                repr(redact_and_truncate(self.content, 100)) if self.content else "empty"
            )
        else:
            value_description = "a list" if isinstance(self.content, list) else "a mapping"
        return InvalidClusterFile(
            self.line, f"{self.name} is {value_description}; give {allowed_description}"
        )

    def text(self) -> str:
        """Return a scalar as it was written."""
        if self.is_null:
            raise self.refusal(
                "a value, and put it in quotes if it is empty, null or begins with #"
            )
        if not isinstance(self.content, str):
            raise self.refusal("a single value")
        return self.content

    def number_text(self) -> str:
        """Return a scalar's text for parsing as a number. Refuse a leading zero, as in octal."""
        if re.fullmatch("[-+]?0[0-9]+", self.text()):
            raise self.refusal("a number without a leading zero, which some tools read as octal")
        return self.text()

    def elements(self) -> list[YamlValue]:
        """Return the elements of a list. A single value counts as a list of one."""
        if isinstance(self.content, list):
            return [replace(element, name=f"an entry of {self.name}") for element in self.content]
        return [] if self.is_null else [self]

    def mapping(self) -> dict[str, YamlValue]:
        """Return the entries of a mapping. A missing value counts as an empty mapping."""
        if isinstance(self.content, dict):
            return self.content
        if self.is_null:
            return {}
        raise self.refusal("a mapping, with one 'name: value' per line")

    def fields(self, *optional_names: str, required: Sequence[str] = ()) -> dict[str, YamlValue]:
        """Return a YAML mapping's entries. Raises InvalidClusterFile for an unknown or a missing key."""
        entries = self.mapping()
        names = (*required, *optional_names)
        for key, value in entries.items():
            if key not in names:
                suggestions = similar_names(key[:100], names)
                hint = (
                    f"did you mean {suggestions[0]}?"
                    if suggestions
                    else f"its fields are {', '.join(names)}"
                )
                raise InvalidClusterFile(
                    value.line, f"{self.name} has no field {key[:100]!r}; {hint}"
                )
        for key in required:
            if key not in entries:
                raise InvalidClusterFile(self.line, f"{self.name} needs the field {key}")
        return entries


MISSING: Final = YamlValue(1, "", is_null=True)
"""Stands for a list or a mapping that the file leaves out."""


def read_yaml(text: str) -> YamlValue:
    """Parse a text that contains at most one YAML document. Raises InvalidClusterFile."""
    if re.match(r'\s*\{\s*"', text):
        text = _JSON_ESCAPE.sub(
            lambda match: json.loads(f'"{match[0]}"') if match[1] else match[0], text
        )
    if control_match := yaml.reader.Reader.NON_PRINTABLE.search(text):
        line = text.count("\n", 0, control_match.start()) + 1
        raise InvalidClusterFile(line, f"YAML does not allow the character {control_match[0]!a}")
    try:
        return _YamlValueBuilder(yaml.parse(text, _LOADER)).read_document()
    except yaml.MarkedYAMLError as error:
        lines = text.rstrip("\n").split("\n")
        line_index = min(error.problem_mark.line if error.problem_mark else 0, len(lines) - 1)
        problem = (
            f"{redact_and_truncate(lines[line_index], 100)!r} is not valid YAML: {error.problem}"
        )
        if error.context_mark and error.context_mark.line != line_index:
            problem += f" {error.context} from line {error.context_mark.line + 1}"
        nearby_text = "\n".join(lines[max(0, line_index - 1) : line_index + 1])
        advice = next(
            (
                f"; {fix}"
                for pattern, fix in _SYNTAX_ERROR_HINTS
                if re.search(f"(?m){pattern}", nearby_text)
            ),
            "",
        )
        raise InvalidClusterFile(line_index + 1, problem + advice) from None


class _YamlValueBuilder:
    """Builds `YamlValue` objects from PyYAML's parser events, and resolves aliases and merge keys."""

    def __init__(self, events: Iterator[Any]) -> None:
        self._events = events
        self._expanded_character_count = 0
        self._anchors: dict[str, tuple[YamlValue, int]] = {}
        """Maps each YAML anchor to its value, and to the value's size with all aliases written out.

        A value is added only when it is complete, so it cannot contain itself.
        """

    def read_document(self) -> YamlValue:
        document = MISSING
        for event in self._events:
            if (
                isinstance(event, yaml.NodeEvent)
                and not (value := self._read_value(event, 0)).is_null
            ):
                if not document.is_null:
                    raise InvalidClusterFile(value.line, "a second document begins; remove the ---")
                document = value
        return document

    def _read_value(self, event: Any, depth: int) -> YamlValue:
        line = event.start_mark.line + 1
        initial_character_count = self._expanded_character_count
        if isinstance(event, yaml.AliasEvent):
            if event.anchor not in self._anchors:
                raise InvalidClusterFile(line, f"the alias *{event.anchor} has no anchor before it")
            value, character_count = self._anchors[event.anchor]
            self._count_against_size_limit(line, character_count)
            return value
        if event.tag is not None:
            raise InvalidClusterFile(
                line, f"the tag {event.tag!r} is not supported; use quotes for text"
            )
        if depth > DEPTH_MAX:
            raise InvalidClusterFile(line, f"values are nested more than {DEPTH_MAX} levels deep")
        self._count_against_size_limit(
            line, VALUE_OVERHEAD_CHARACTERS + len(getattr(event, "value", ""))
        )
        if isinstance(event, yaml.SequenceStartEvent):
            value = YamlValue(line, list(self._read_children(depth)))
        elif isinstance(event, yaml.MappingStartEvent):
            value = YamlValue(line, _build_mapping(self._read_children(depth)))
        else:
            value = YamlValue(line, event.value, is_null=not event.style and event.value in _NULLS)
            if not event.style and _WORD_PROCESSOR_CHARACTERS.search(event.value):
                raise replace(value, name="a value").refusal("straight quotes and ordinary spaces")
        if event.anchor is not None:
            self._anchors[event.anchor] = (
                value,
                self._expanded_character_count - initial_character_count,
            )
        return value

    def _read_children(self, depth: int) -> Iterator[YamlValue]:
        while not isinstance(event := next(self._events), yaml.CollectionEndEvent):
            yield self._read_value(event, depth + 1)

    def _count_against_size_limit(self, line: int, character_count: int) -> None:
        self._expanded_character_count += character_count
        if self._expanded_character_count > EXPANDED_CHARACTERS_MAX:
            limit = f"{EXPANDED_CHARACTERS_MAX >> 20} MiB"
            raise InvalidClusterFile(
                line, f"the values and their aliases expand to more than {limit}"
            )


def _build_mapping(keys_and_values: Iterator[YamlValue]) -> dict[str, YamlValue]:
    entries: dict[str, YamlValue] = {}
    for key, value in zip(keys_and_values, keys_and_values, strict=True):
        if not isinstance(name := key.content, str):
            raise replace(key, name="a key").refusal("a name")
        if name in entries:
            raise InvalidClusterFile(
                key.line, f"{name[:100]!r} is already in line {entries[name].line}"
            )
        entries[name] = YamlValue(key.line, value.content, name[:255], value.is_null)
    if "<<" in entries and not isinstance(entries["<<"].content, str):
        for merge_source in entries.pop("<<").elements():
            for name, value in merge_source.mapping().items():
                entries.setdefault(name, value)
    return entries
