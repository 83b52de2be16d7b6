"""Checks a JSON Schema document, and finds the targets of its references without any I/O."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from functools import cache
from typing import Any, Final, NoReturn
from urllib.parse import unquote, urljoin

import jsonschema_rs

from streamlog.schemas.errors import InvalidSchema, short_repr, shorten

SUBSCHEMAS_MAX: Final = 20_000
URI_CHARACTERS_MAX: Final = 2_000
_METASCHEMAS: Final = {
    4: "http://json-schema.org/draft-04/schema",
    6: "http://json-schema.org/draft-06/schema",
    7: "http://json-schema.org/draft-07/schema",
    2019: "https://json-schema.org/draft/2019-09/schema",
    2020: "https://json-schema.org/draft/2020-12/schema",
}
_DRAFT_BY_URI: Final = {uri.partition(":")[2]: draft for draft, uri in _METASCHEMAS.items()}
_DEFAULT_DRAFT: Final = 7
_FIRST_DRAFT_BY_KEYWORD: Final = {
    **dict.fromkeys(("const", "contains", "propertyNames"), 6),
    **dict.fromkeys(("if", "then", "else"), 7),
    **dict.fromkeys(("$anchor", "$defs", "$recursiveRef", "minContains", "maxContains"), 2019),
    **dict.fromkeys(("dependentRequired", "dependentSchemas"), 2019),
    **dict.fromkeys(("unevaluatedItems", "unevaluatedProperties"), 2019),
    **dict.fromkeys(("prefixItems", "$dynamicAnchor", "$dynamicRef"), 2020),
}
_SCHEMA_MAP_KEYWORDS: Final = frozenset(
    ("properties", "patternProperties", "definitions", "$defs", "dependencies", "dependentSchemas")
)
_SCHEMA_LIST_KEYWORDS: Final = frozenset(("allOf", "anyOf", "oneOf", "items", "prefixItems"))
_SINGLE_SCHEMA_KEYWORDS: Final = frozenset(
    (
        *("additionalProperties", "unevaluatedProperties", "propertyNames", "not", "if", "then"),
        *("else", "items", "additionalItems", "unevaluatedItems", "contains"),
    )
)


@dataclass(frozen=True, slots=True)
class Subschema:
    """A JSON schema or a nested part of one, with its document, its location and its base URI."""

    document: JsonSchemaDocument
    source: Any
    base_uri: str
    """The URI against which relative `$ref`s in this subschema are resolved."""
    pointer: str
    """The subschema's location in its document, for error messages."""

    def keywords(self) -> dict[str, Any]:
        """Return the subschema's keywords, except those that are newer than its JSON Schema draft."""
        draft = self.document.draft
        return {
            key: value
            for key, value in self.source.items()
            if _FIRST_DRAFT_BY_KEYWORD.get(key, 0) <= draft
        }

    def child(self, *path_elements: str | int) -> Subschema:
        source = self.source
        for path_element in path_elements:
            source = source[path_element]
        pointer = shorten("/".join((self.pointer, *map(str, path_elements))))
        return Subschema(self.document, source, self.base_uri, pointer).with_own_base_uri()

    def with_own_base_uri(self) -> Subschema:
        """Return the subschema with its `$id` as its base URI, if it has one."""
        identifier = self.identifier().partition("#")[0]
        if not identifier:
            return self
        return Subschema(self.document, self.source, self.absolute_uri(identifier), self.pointer)

    def identifier(self) -> str:
        draft = self.document.draft
        if not isinstance(self.source, dict) or (draft <= 7 and "$ref" in self.source):
            return ""
        identifier = self.source.get("id" if draft == 4 else "$id")
        return identifier if isinstance(identifier, str) else ""

    def absolute_uri(self, uri: str) -> str:
        if len(self.base_uri) + len(uri) > URI_CHARACTERS_MAX:
            raise self.invalid_schema_error(
                f"a URI exceeds the limit of {URI_CHARACTERS_MAX:,} characters"
            )
        try:
            return urljoin(self.base_uri, uri)
        except ValueError:
            raise self.invalid_schema_error(f"{short_repr(uri)} is not a valid URI") from None

    def invalid_schema_error(self, problem: str, *path_elements: str | int) -> InvalidSchema:
        location = shorten("/".join((self.pointer, *map(str, path_elements))))
        return InvalidSchema(f"The JSON schema is invalid at {location}: {problem}.")

    def check_against_metaschema(self) -> None:
        """Validate this subschema against its draft's metaschema, ignoring nested subschemas.

        Checking one level at a time gives an error an exact location and a short message.
        """
        if isinstance(self.source, bool):
            return
        if not isinstance(self.source, dict):
            raise self.invalid_schema_error(
                f"{short_repr(self.source)} is not a schema. Use an object or a boolean"
            )
        shallow_schema = self.keywords()
        for key, *nested_path in self._child_paths():
            if not nested_path:
                shallow_schema[key] = {}
            else:
                if shallow_schema[key] is self.source[key]:
                    shallow_schema[key] = shallow_schema[key].copy()
                shallow_schema[key][nested_path[0]] = {}
        try:
            _metaschema_validator(self.document.draft).validate(shallow_schema)
        except jsonschema_rs.ValidationError as error:
            problem = shorten(error.message)
            if "anyOf" in problem:
                problem = f"{short_repr(error.instance)} is not allowed here"
            raise self.invalid_schema_error(problem, *error.instance_path) from None

    def children(self) -> Iterator[Subschema]:
        if isinstance(self.source, dict):
            yield from (self.child(*child_path) for child_path in self._child_paths())

    def _child_paths(self) -> Iterator[tuple[Any, ...]]:
        for key, value in self.keywords().items():
            if key in _SCHEMA_MAP_KEYWORDS and isinstance(value, dict):
                yield from ((key, name) for name, child in value.items() if isinstance(child, dict))
            elif key in _SCHEMA_LIST_KEYWORDS and isinstance(value, list):
                yield from (
                    (key, index) for index, child in enumerate(value) if isinstance(child, dict)
                )
            elif key in _SINGLE_SCHEMA_KEYWORDS and isinstance(value, dict):
                yield (key,)


class JsonSchemaDocument:
    """The JSON of one registered schema, with an index of its ids and anchors."""

    def __init__(self, source: Any, references: Mapping[str, JsonSchemaDocument]) -> None:
        declared_draft_uri = source.get("$schema") if isinstance(source, dict) else None
        uri = str(declared_draft_uri).rstrip("#").partition(":")[2]
        self.draft = _DRAFT_BY_URI.get(uri, _DEFAULT_DRAFT)
        self.root = Subschema(self, source, "", "#").with_own_base_uri()
        self._references = references
        self._subschema_by_uri = {self.root.base_uri: self.root}
        self.anchors: dict[tuple[str, str], Subschema] = {}
        subschemas = [self.root]
        for subschema in subschemas:
            subschema.check_against_metaschema()
            self._index_ids_and_anchors(subschema)
            for child in subschema.children():
                subschemas.append(child)
                check_subschema_count(len(subschemas))
        for name, referenced_document in references.items():
            self._subschema_by_uri.setdefault(
                self.root.absolute_uri(name), referenced_document.root
            )
            self._subschema_by_uri.setdefault(
                referenced_document.root.base_uri, referenced_document.root
            )

    def _index_ids_and_anchors(self, subschema: Subschema) -> None:
        if isinstance(subschema.source, dict):
            self._subschema_by_uri.setdefault(subschema.base_uri, subschema)
            keywords = subschema.keywords()
            anchor_from_id = subschema.identifier().partition("#")[2]
            for anchor in (anchor_from_id, keywords.get("$anchor"), keywords.get("$dynamicAnchor")):
                if anchor:
                    self.anchors[subschema.base_uri, anchor] = subschema

    def resolve_reference(self, referrer: Subschema, reference: str) -> Subschema:
        """Return the target of a `$ref` in this document, or raise `InvalidSchema`."""
        document_uri, _, fragment = reference.partition("#")
        target = self._subschema_by_uri.get(
            referrer.absolute_uri(document_uri) if document_uri else referrer.base_uri
        )
        if target is None and document_uri in self._references:
            target = self._references[document_uri].root
        if target is None:
            advice = (
                "Register that schema, and add a reference with this name. Nothing is downloaded"
            )
            raise referrer.invalid_schema_error(
                f"the schema has no reference named {short_repr(document_uri)}. {advice}"
            )
        fragment = unquote(fragment)
        try:
            if fragment and not fragment.startswith("/"):
                return target.document.anchors[target.base_uri, fragment]
            for pointer_token in fragment.split("/")[1:]:
                path_element = pointer_token.replace("~1", "/").replace("~0", "~")
                is_index = isinstance(target.source, list) and path_element.isdecimal()
                target = target.child(int(path_element) if is_index else path_element)
        except InvalidSchema:
            raise
        except (LookupError, TypeError, ValueError):
            raise referrer.invalid_schema_error(
                f"the target of {short_repr(reference)} does not exist"
            ) from None
        return target


def check_subschema_count(subschema_count: int) -> None:
    """Raise `InvalidSchema` if there are too many subschemas."""
    if subschema_count > SUBSCHEMAS_MAX:
        raise InvalidSchema(
            f"The schema has more than the limit of {SUBSCHEMAS_MAX:,} subschemas. "
            "Use $ref for the parts that repeat."
        )


@cache
def _metaschema_validator(draft: int) -> Any:
    """Return the validator for schemas of this draft. jsonschema-rs has the metaschemas built in."""
    source = {"$schema": _METASCHEMAS[draft], "$ref": _METASCHEMAS[draft]}
    return jsonschema_rs.validator_for(source, validate_formats=False, retriever=_never_download)


def _never_download(uri: str) -> NoReturn:
    raise LookupError(uri)
