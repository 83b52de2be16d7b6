"""Compares the keywords without subschemas, such as `maximum`, of a reader's and a writer's schema.

The writer's JSON schema is given as a tuple of subschemas that every written value satisfies. It is
therefore enough if one of them implies the reader's constraint.
"""

from __future__ import annotations

from collections.abc import Iterator

from streamlog.schemas.errors import short_repr
from streamlog.schemas.json_schema.nodes import SIZE_KEYWORDS, JsonSchemaNode
from streamlog.schemas.json_schema.validation import is_multiple


def stricter_reader_constraints(
    reader: JsonSchemaNode, writer: tuple[JsonSchemaNode, ...], json_type: str
) -> Iterator[str]:
    """Yield the reader's constraints, such as "maximum 5", that the writer's schema does not imply.

    Only the constraints on values of the JSON type `json_type` are compared.
    """
    if json_type in SIZE_KEYWORDS:
        minimum_keyword, maximum_keyword = SIZE_KEYWORDS[json_type]
        if reader.bounds.get(minimum_keyword):
            yield from _stricter_reader_bounds(reader, writer, minimum_keyword, 1)
        yield from _stricter_reader_bounds(reader, writer, maximum_keyword, -1)
    if json_type in ("integer", "number"):
        yield from _stricter_reader_bounds(reader, writer, "minimum", 1, "exclusiveMinimum")
        yield from _stricter_reader_bounds(reader, writer, "maximum", -1, "exclusiveMaximum")
        divisors = [writer_node.multiple_of for writer_node in writer if writer_node.multiple_of]
        divisors += [1] * (json_type == "integer")
        if reader.multiple_of and not any(
            is_multiple(divisor, reader.multiple_of) for divisor in divisors
        ):
            yield f"multipleOf {short_repr(reader.multiple_of)}"
    elif json_type == "string" and reader.pattern:
        if all(not part.pattern or part.pattern.source != reader.pattern.source for part in writer):
            yield f"pattern {short_repr(reader.pattern.source)}"
    elif (
        json_type == "array"
        and reader.unique_items
        and not any(part.unique_items for part in writer)
    ):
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
            for writer_node in writer
            for writer_strictness, _ in strictness(writer_node)
        ):
            yield f"{keyword} {short_repr(reader.bounds[keyword])}"
