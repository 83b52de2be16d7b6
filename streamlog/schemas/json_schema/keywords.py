"""Compares the keywords of JSON Schema that have no subschemas.

A writer is a tuple of nodes that all hold, so one of them is enough to ensure a reader's rule.
"""

from __future__ import annotations

from collections.abc import Iterator

from streamlog.schemas.errors import short_repr
from streamlog.schemas.json_schema.nodes import SIZE_KEYWORDS, JsonSchemaNode
from streamlog.schemas.json_schema.validation import is_multiple


def stricter_reader_constraints(
    reader: JsonSchemaNode, writer: tuple[JsonSchemaNode, ...], kind: str
) -> Iterator[str]:
    """Yield the reader's constraints, such as "maximum 5", that the writer's schema does not imply.

    Only the constraints on values of the JSON type `kind` are compared.
    """
    if kind in SIZE_KEYWORDS:
        minimum_keyword, maximum_keyword = SIZE_KEYWORDS[kind]
        if reader.bounds.get(minimum_keyword):
            yield from _stricter_reader_bounds(reader, writer, minimum_keyword, 1)
        yield from _stricter_reader_bounds(reader, writer, maximum_keyword, -1)
    if kind in ("integer", "number"):
        yield from _stricter_reader_bounds(reader, writer, "minimum", 1, "exclusiveMinimum")
        yield from _stricter_reader_bounds(reader, writer, "maximum", -1, "exclusiveMaximum")
        divisors = [part.multiple_of for part in writer if part.multiple_of]
        divisors += [1] * (kind == "integer")
        if reader.multiple_of and not any(
            is_multiple(divisor, reader.multiple_of) for divisor in divisors
        ):
            yield f"multipleOf {short_repr(reader.multiple_of)}"
    elif kind == "string" and reader.pattern:
        if all(not part.pattern or part.pattern.source != reader.pattern.source for part in writer):
            yield f"pattern {short_repr(reader.pattern.source)}"
    elif kind == "array" and reader.unique_items and not any(part.unique_items for part in writer):
        yield "uniqueItems"


def _stricter_reader_bounds(
    reader: JsonSchemaNode,
    writer: tuple[JsonSchemaNode, ...],
    inclusive_keyword: str,
    sign: int,
    exclusive_keyword: str = "",
) -> Iterator[str]:
    """Yield the reader's minimum or maximum if the writer's schema has no limit at least as strict.

    `inclusive_keyword` and `exclusive_keyword` name the keywords. `sign` is 1 for a minimum and -1 for a maximum.
    """

    def strictness(node: JsonSchemaNode) -> Iterator[tuple[tuple[float, bool], str]]:
        for keyword in (inclusive_keyword, exclusive_keyword):
            if keyword in node.bounds:
                yield (sign * node.bounds[keyword], keyword == exclusive_keyword), keyword

    for reader_strictness, keyword in strictness(reader):
        if not any(
            writer_strictness >= reader_strictness
            for part in writer
            for writer_strictness, _ in strictness(part)
        ):
            yield f"{keyword} {short_repr(reader.bounds[keyword])}"
