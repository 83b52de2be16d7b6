"""Builds random JSON schemas, and values that exercise their keywords."""

from collections.abc import Callable, Sequence
from typing import Any

DRAFTS = (
    "http://json-schema.org/draft-07/schema#",
    "https://json-schema.org/draft/2020-12/schema",
)
_SCALARS: list[Any] = [None, True, 0, 1, 2, 4, 1.5, "", "a", "ab", "b"]
_MEMBERS: list[Any] = [None, 1, 1.5, "a", [], [1], {}, {"a": 1}, {"b": "a"}]
VALUES = [
    *_SCALARS,
    [],
    {},
    *([item] for item in _MEMBERS),
    *([first, second] for first in (1, "a", None) for second in (1, "a", {})),
    *({name: item} for name in ("a", "b", "xc") for item in _MEMBERS),
    *(
        {"a": first, name: second}
        for first in (1, "a")
        for name in ("b", "xc")
        for second in (1, "a")
    ),
]
_TYPES = ["null", "boolean", "integer", "number", "string", "array", "object"]
_SIMPLE: dict[str, list[Any]] = {
    "enum": [[1, "a"], [1], [None, "a", {"a": 1}]],
    **{name: [0, 1, 2] for name in ("minimum", "maximum", "exclusiveMinimum", "exclusiveMaximum")},
    **{
        f"{end}{size}": [1, 2]
        for end in ("min", "max")
        for size in ("Length", "Items", "Properties")
    },
    "multipleOf": [0.5, 2, 4],
    "pattern": ["^a", "b$"],
    "uniqueItems": [True, False],
    "required": [["a"], ["a", "b"]],
}


def random_schema(
    choose: Callable[[str, Sequence[Any]], Any], draft: str, *, exact: bool = False
) -> dict[str, Any]:
    """Build a schema from the answers of `choose`, which gets a name for each question.

    With `exact`, it avoids everything that the compatibility check makes assumptions about.
    """
    is_latest = draft == DRAFTS[-1]
    applicators = ["properties", "properties", "additionalProperties", "patternProperties"]
    applicators += ["items", "tuple", "contains", "propertyNames", "dependencies"]
    applicators += ["allOf", "anyOf", "not", "if"]
    if not exact:
        applicators += ["oneOf"] + ["unevaluatedProperties", "unevaluatedItems"] * 2 * is_latest

    def build(path: str, depth: int, *, may_recurse: bool = False) -> Any:
        if depth and (leaf := choose(path + "leaf", [None] * 6 + [True, False, "#"])) is not None:
            return leaf if leaf != "#" else {"$ref": "#"} if may_recurse else True
        result: dict[str, Any] = {}
        kinds = choose(path + "type", [_TYPES[1:], _TYPES[:-2], *_TYPES[2:], ["array", "object"]])
        if exact or choose(path + "typed", [True, False, False]):
            result["type"] = kinds
        for slot in "12":
            keyword = choose(path + slot, [*_SIMPLE, *[None] * 16])
            if keyword:
                result[keyword] = choose(path + keyword, _SIMPLE[keyword])
        for slot in "345"[: 3 - 2 * depth if depth < 2 else 0]:
            result |= applicator(choose(path + slot, applicators), path, depth + 1)
        return result

    def applicator(keyword: str, path: str, depth: int) -> dict[str, Any]:
        def child(step: str = "") -> Any:
            is_nested = keyword in ("properties", "items", "additionalProperties")
            return build(f"{path}/{keyword}{step}/", depth, may_recurse=is_nested)

        if keyword == "properties":
            return {
                keyword: {name: child(name) for name in choose(path + "names", ["a", "ab", "b"])}
            }
        if keyword == "patternProperties":
            return {keyword: {"^x": child()}}
        if keyword == "tuple":
            first, rest = ("prefixItems", "items") if is_latest else ("items", "additionalItems")
            return {first: [child(n) for n in choose(path + "length", ["1", "12"])], rest: child()}
        if keyword == "dependencies":
            if choose(path + "by name", [True, False]):
                return {"dependentRequired" if is_latest else keyword: {"a": ["b"]}}
            return {"dependentSchemas" if is_latest else keyword: {"a": child()}}
        if keyword == "contains" and is_latest:
            bound = choose(path + "bound", ["minContains", "maxContains"])
            return {keyword: child(), bound: choose(path + "count", [0, 1, 2])}
        if keyword == "if":
            return {name: child(name) for name in ("if", "then", "else")}
        if keyword.endswith("Of"):
            return {keyword: [child(n) for n in choose(path + "width", ["1", "12", "123"])]}
        if keyword == "items" and not is_latest:
            # The jsonschema package fails on a boolean here if additionalItems is beside it.
            return {keyword: {"allOf": [child()]}}
        return {keyword: child()}

    return {"$schema": draft, **build("", 0)}
