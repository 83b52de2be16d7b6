"""Describes a dataclass, a Pydantic model or another type annotation as a tree of `TypeShape`s.

Each node of the tree is one type, such as a scalar, a list, a union or a class with fields. This is
the only module that inspects annotations. It recognizes Pydantic's classes by their attributes, so
Pydantic is never imported.
"""

from __future__ import annotations

import dataclasses
from collections import abc
from dataclasses import MISSING, dataclass, field
from datetime import date, datetime, time
from decimal import Decimal
from enum import Enum
from inspect import signature
from itertools import permutations
from types import NoneType, UnionType
from typing import Annotated, Any, Final, Literal, Union, get_args, get_origin, get_type_hints
from uuid import UUID

Kind = Literal["scalar", "choice", "list", "map", "union", "record", "other"]

SCALARS: Final = (NoneType, bool, int, float, str, bytes, datetime, date, time, Decimal, UUID)
_PYDANTIC_SCALARS: Final = {
    **dict.fromkeys(("AwareDatetime", "PastDatetime", "FutureDatetime"), datetime),
    **dict.fromkeys(("PastDate", "FutureDate"), date),
    "EmailStr": str,
}
_LIST_TYPES: Final = {list: list, abc.Sequence: list, set: set, frozenset: frozenset, tuple: tuple}
_EMPTY_FACTORIES: Final = (list, dict, set, frozenset, tuple)
"""The default factories whose result can be a schema's default. Others may give a new value each time."""


@dataclass(eq=False, slots=True, repr=False)
class TypeShape:
    """A Python type annotation as a tree: its kind (list, union, class, …), item types and fields.

    The tree of a recursive class contains a cycle.
    """

    kind: Kind
    python: Any
    """The class of the values, or the annotation if there is no single class."""
    children: tuple[TypeShape, ...] = ()
    """The items of a list, the keys and values of a map, or the branches of a union."""
    choices: tuple[Any, ...] = ()
    """The members of an enum, or the values of a `Literal`."""
    fields: list[ShapeField] = field(default_factory=list)
    by_name: bool = False
    """Whether a Pydantic model must be given its input by field names instead of by their aliases.

    That is so if the aliases of two fields overlap.
    """

    @property
    def name(self) -> str:
        """The type's name for messages, such as `list[int]`."""
        names = [child.name for child in self.children]
        if self.kind == "union":
            return " | ".join(names)
        return f"{self.python.__name__}[{', '.join(names)}]" if names else self.python.__name__

    @property
    def is_optional(self) -> bool:
        """Whether the type is a union that includes None."""
        return self.kind == "union" and any(child.python is NoneType for child in self.children)


@dataclass(frozen=True, slots=True)
class ShapeField:
    """One field of a dataclass or a Pydantic model."""

    name: str
    """The name in the schema."""
    argument_path: tuple[str | int, ...]
    """The keys under which the class's constructor expects this field's value.

    It is a single name, unless a Pydantic `AliasPath` puts the value inside nested input.
    """
    attribute: str
    """The name of the attribute that holds the field's value in an object."""
    shape: TypeShape
    default: Any
    """The default if it is a constant, and otherwise MISSING."""
    is_required: bool
    """Whether the field must be given, because it has neither a default value nor a default factory."""
    is_argument: bool = True
    """Whether the constructor takes the field, which it does unless a dataclass sets `init=False`."""


def is_pydantic_model(kind: object) -> bool:
    """Return whether this is a model class of Pydantic 2."""
    return (
        isinstance(kind, type) and hasattr(kind, "model_validate") and hasattr(kind, "model_dump")
    )


def shape_of(annotation: Any) -> TypeShape:
    """Convert a type annotation to a `TypeShape`.

    Raises TypeError if a class refers to a type that cannot be found.
    """
    return _build_shape(annotation, {})


def _build_shape(annotation: Any, shapes_by_class: dict[type, TypeShape]) -> TypeShape:
    origin = get_origin(annotation) or annotation
    arguments = get_args(annotation)
    if origin is Annotated:
        return _build_shape(arguments[0], shapes_by_class)
    if aliased_type := getattr(annotation, "__supertype__", getattr(annotation, "__value__", None)):
        # A `type` statement may refer to itself, which only the shape of a class can express.
        if annotation in shapes_by_class:
            return TypeShape("other", annotation)
        shapes_by_class[annotation] = TypeShape("other", annotation)
        shape = _build_shape(aliased_type, shapes_by_class)
        del shapes_by_class[annotation]
        return shape
    if origin in (Union, UnionType):
        return TypeShape(
            "union",
            annotation,
            tuple(_build_shape(argument, shapes_by_class) for argument in arguments),
        )
    if origin is Literal:
        return TypeShape("choice", annotation, choices=arguments)
    if annotation is None or annotation in SCALARS:
        return TypeShape("scalar", annotation or NoneType)
    if not isinstance(origin, type):
        return TypeShape("other", annotation)
    if origin.__module__.startswith("pydantic.") and origin.__name__ in _PYDANTIC_SCALARS:
        return TypeShape("scalar", _PYDANTIC_SCALARS[origin.__name__])
    if origin in _LIST_TYPES and (origin is not tuple or arguments[1:] == (...,)):
        return TypeShape(
            "list",
            _LIST_TYPES[origin],
            (_build_shape(arguments[0] if arguments else Any, shapes_by_class),),
        )
    if origin in (dict, abc.Mapping):
        return TypeShape(
            "map",
            dict,
            tuple(_build_shape(argument, shapes_by_class) for argument in arguments or (str, Any)),
        )
    if issubclass(origin, Enum):
        return TypeShape("choice", origin, choices=tuple(origin))
    is_root_model = getattr(origin, "__pydantic_root_model__", False)
    if is_root_model or not (is_pydantic_model(origin) or dataclasses.is_dataclass(origin)):
        return TypeShape("other", annotation)
    if origin not in shapes_by_class:
        shapes_by_class[origin] = TypeShape("record", origin)
        describe_fields = _pydantic_model_fields if is_pydantic_model(origin) else _dataclass_fields
        try:
            shapes_by_class[origin].fields = describe_fields(origin, shapes_by_class)
        except NameError as error:
            raise TypeError(
                f"an annotation of {origin.__name__} cannot be resolved ({error}); define that type"
                " at the top level of the module"
            ) from None
        shapes_by_class[origin].by_name = _must_validate_by_name(shapes_by_class[origin])
    return shapes_by_class[origin]


def _dataclass_fields(record_class: Any, records: dict[type, TypeShape]) -> list[ShapeField]:
    # An annotation may name a class that is not in the module: an enclosing or a nested one.
    classes = [
        candidate
        for candidate in (*records, *vars(record_class).values())
        if isinstance(candidate, type)
    ]
    hints = get_type_hints(
        record_class, localns={known_class.__name__: known_class for known_class in classes}
    )
    field_infos = getattr(record_class, "__pydantic_fields__", {})
    config = getattr(record_class, "__pydantic_config__", {})
    return [
        ShapeField(
            field.name,
            _constructor_input_path(field.name, field_infos.get(field.name), config),
            field.name,
            _build_shape(hints[field.name], records),
            _constant_default(field.default, field.default_factory),
            field.init and field.default is MISSING and field.default_factory is MISSING,
            field.init,
        )
        for field in dataclasses.fields(record_class)
    ]


def _pydantic_model_fields(
    record_class: Any, shapes_by_class: dict[type, TypeShape]
) -> list[ShapeField]:
    record_class.model_rebuild()  # This resolves references to classes that were defined later.
    return [
        ShapeField(
            field_info.serialization_alias or name,
            _constructor_input_path(name, field_info, record_class.model_config),
            name,
            _build_shape(field_info.annotation, shapes_by_class),
            _constant_default(
                MISSING
                if field_info.is_required() or field_info.default_factory
                else field_info.default,
                field_info.default_factory,
            ),
            field_info.is_required(),
        )
        for name, field_info in record_class.model_fields.items()
        if not field_info.exclude
    ]


def _constructor_input_path(
    name: str, field_info: Any, config: abc.Mapping[str, Any]
) -> tuple[str | int, ...]:
    """Return the keys under which a class expects a field in its input: its name, or a Pydantic alias.

    `field_info` is Pydantic's description of the field. Of several aliases, the first is used.
    """
    alias = getattr(field_info, "validation_alias", None)
    if alias is None or not config.get("validate_by_alias", True):
        return (name,)
    first_alias = getattr(alias, "choices", [alias])[0]
    return tuple(getattr(first_alias, "path", [first_alias]))


def _must_validate_by_name(record_shape: TypeShape) -> bool:
    """Return whether a Pydantic model must get its input by field names, because its aliases overlap.

    Return False before Pydantic 2.11, which added that option.
    """
    path_pairs = permutations((field.argument_path for field in record_shape.fields), 2)
    return (
        is_pydantic_model(record_shape.python)
        and any(path == other_path[: len(path)] for path, other_path in path_pairs)
        and "by_name" in signature(record_shape.python.model_validate).parameters
    )


def _constant_default(default: Any, factory: Any) -> Any:
    return factory() if factory in _EMPTY_FACTORIES else default
