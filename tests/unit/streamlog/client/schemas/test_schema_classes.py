"""Schemas that are derived from classes, and objects that are read from other versions."""

import io
import json
import subprocess
import sys
from dataclasses import dataclass, field, make_dataclass
from datetime import UTC, date, datetime, time
from decimal import Decimal
from enum import Enum, IntEnum
from typing import Annotated, Any, Literal, NewType
from uuid import UUID, uuid4

import avro.io
import avro.schema
import jsonschema
import pydantic
import pytest
from pydantic import AliasChoices, AliasPath

from streamlog.client.schemas.derivation import derive_schema
from streamlog.client.schemas.objects import ObjectBuilder, to_plain_value
from streamlog.client.schemas.shapes import shape_of
from streamlog.schemas import Compatibility, InvalidPayload, incompatibilities, parse

NOON = datetime(2030, 1, 31, 12, 0, 0, 123456, UTC)
Sku = NewType("Sku", str)
both = pytest.mark.parametrize("kind", ["AVRO", "JSON"])


class Colour(Enum):
    RED = "red"
    GREEN = "green"


class Size(IntEnum):
    SMALL = 1
    LARGE = 2


class Region(Enum):
    EU = "eu-west"


@dataclass(frozen=True)
class Line:
    sku: Sku
    count: Annotated[int, "pieces"] = 1


@dataclass
class Longer:
    sku: str
    count: int
    note: str = ""


@dataclass
class Order:
    id: UUID
    lines: list[Line]
    either: Longer | Line
    parent: "Order | None"
    at: datetime = NOON
    day: date = date(2030, 1, 31)
    clock: time = time(23, 59)
    price: Decimal = Decimal("-12.50")
    blob: bytes = b"\x00\xff"
    ratio: float = 1
    paid: bool = False
    colour: Colour = Colour.GREEN
    second: Colour | None = Colour.RED
    size: Size = Size.LARGE
    region: Region = Region.EU
    state: Literal["new", "old"] = "new"
    mixed: None | int | str = "7"  # noqa: RUF036 - the default's type is not the first
    first: Line = Line(Sku("a"))
    tags: set[str] = field(default_factory=set)
    sizes: tuple[int, ...] = (1, 2)
    stock: dict[str, list[Decimal]] = field(default_factory=dict)
    token: UUID = field(default_factory=uuid4)


class Person(pydantic.BaseModel):
    model_config = pydantic.ConfigDict(extra="forbid", strict=True)

    full_name: str = pydantic.Field(alias="fullName", min_length=1)
    born: pydantic.AwareDatetime
    friends: list["Person"] = []
    photo: bytes | None = None
    colour: Colour = Colour.RED
    line: Line | None = None
    secret: str = pydantic.Field(default="", exclude=True)

    @pydantic.computed_field
    def initial(self) -> str:
        return self.full_name[0]


def cls(*fields):
    return make_dataclass("Thing", fields)


def schema_of(annotation, kind):
    return parse(kind, derive_schema(annotation, kind))


def passed(value, written_as, read_as, kind):
    schema = schema_of(written_as, kind)
    decoded = schema.decode(schema.encode(to_plain_value(value)), native=True)
    return ObjectBuilder(is_json=kind == "JSON").build(shape_of(read_as), decoded)


def an_order():
    parent = Order(uuid4(), [], Longer("b", 2), None)
    line = Line(Sku("ü"), 2**40)
    return Order(uuid4(), [line], line, parent, tags={"x", "y"}, stock={"a": [Decimal("0.001")]})


@both
def test_every_supported_type_survives(kind):
    order = an_order()
    read = passed(order, Order, Order, kind)
    assert read == order
    assert (type(read.size), type(read.ratio)) == (Size, float)
    friend = Person(fullName="Bo", born=NOON, photo=b"\xff", line=Line(Sku("a")))
    person = Person(fullName="Al", born=NOON, friends=[friend], colour=Colour.GREEN)
    assert passed(person, Person, Person, kind) == person
    assert "fullName" in derive_schema(Person, kind)
    assert "secret" not in derive_schema(Person, kind)
    for annotation, value in ((str, "a"), (UUID, order.id), (list[Line], order.lines)):
        assert passed(value, annotation, annotation, kind) == value


def test_other_libraries_accept_the_schemas_and_the_payloads():
    order = to_plain_value(an_order())
    payload = schema_of(Order, "AVRO").encode(order)
    reader = avro.io.DatumReader(avro.schema.parse(derive_schema(Order, "AVRO")))
    read: Any = reader.read(avro.io.BinaryDecoder(io.BytesIO(payload)))
    assert all(read[name] == order[name] for name in ("at", "day", "price", "stock", "colour"))
    payload = schema_of(Order, "JSON").encode(order)
    jsonschema.validate(json.loads(payload), json.loads(derive_schema(Order, "JSON")))


def test_a_literal_field_selects_the_branch_that_other_readers_see():
    cat, dog = (make_dataclass(name, [("kind", Literal[name])]) for name in ("Cat", "Dog"))
    assert schema_of(cat | dog, "AVRO").encode(to_plain_value(dog("Dog"))) == b"\x02\x00"
    assert passed(dog("Dog"), cat | dog, cat | dog, "AVRO") == dog("Dog")


def test_avro_defaults_have_the_values_of_the_class():
    order = Order(uuid4(), [], Line(Sku("a")), None)
    given = {"id": order.id, "lines": [], "either": order.either, "token": order.token}
    assert passed(given, Order, Order, "AVRO") == order
    fields = {each["name"]: each for each in json.loads(derive_schema(Order, "AVRO"))["fields"]}
    assert fields["mixed"]["type"] == ["string", "null", "long"]
    assert "default" not in fields["token"]


@both
def test_versions_read_each_other_and_the_registry_would_accept_the_change(kind):
    old = cls(("id", int), ("at", int))
    new = cls(("id", int), ("at", float), ("note", str | None), ("tags", tuple[str, ...], ("a",)))
    assert passed(old(1, 2), old, new, kind) == new(1, 2.0, None, ("a",))
    assert passed(new(1, 2, "x"), new, cls(("id", int)), kind).id == 1
    level = Compatibility.BACKWARD
    assert incompatibilities(level, schema_of(new, kind), [schema_of(old, kind)]) == []
    friend = {"fullName": "Al", "born": NOON, "age": 3}
    written = cls(("fullName", str), ("born", datetime), ("age", int))
    assert passed(friend, written, Person, kind) == Person(fullName="Al", born=NOON)


@pytest.mark.parametrize(
    ("read_as", "value", "words"),
    [
        (list[Line], [{"sku": "a"}, {}], r"'\[1\].sku' is missing, and it has no default in Line"),
        (Line | None, {"sku": 5}, "'sku' must be of type str, but it is 5"),
        (Line, {"sku": "a", "count": True}, "'count' must be of type int, but it is true"),
        (cls(("c", Colour)), {"c": "blue"}, "'c' must be one of 'red', 'green'"),
        (Line, "text", "The value must be of type Line"),
        (Person, {"fullName": "", "born": NOON}, "'fullName' is refused by Person .*at least 1"),
    ],
)
def test_a_value_that_does_not_fit_names_its_field(read_as, value, words):
    with pytest.raises(InvalidPayload, match=words):
        ObjectBuilder(is_json=False).build(shape_of(read_as), value)


@pytest.mark.parametrize(
    ("annotation", "words"),
    [
        (cls(("x", complex)), "complex in the field Thing.x"),
        (cls(("x", str | UUID)), "both str and UUID in the field Thing.x"),
        (cls(("x", list[int | datetime | None])), "both int and datetime in the field Thing.x"),
        (cls(("x", bytes | Decimal)), "both bytes and Decimal"),
        (cls(("x", list[int] | list[str])), r"both list\[int\] and list\[str\]"),
        (cls(("x", Any)), "Any in the field Thing.x"),
        (cls(("x", tuple[int, str])), "in the field Thing.x"),
        (cls(("x", dict[int, str])), "keys of the field Thing.x must be strings"),
        (cls(("x", int, None)), "default of the field Thing.x must be of type int"),
        (cls(("x", datetime, NOON.replace(tzinfo=None))), "default of .* with a time zone"),
        (cls(("x", "Missing")), "annotation of Thing cannot be resolved"),
        (cls(("x", cls(("y", int)))), "Two different classes have the name Thing"),
        (Line | cls(("sku", str), ("count", int)), "could not tell them apart"),
    ],
)
def test_a_class_without_a_schema_is_refused(annotation, words):
    with pytest.raises(TypeError, match=words):
        derive_schema(annotation, "AVRO")


def test_a_value_that_contains_itself_is_refused():
    order = an_order()
    order.parent = order
    with pytest.raises(InvalidPayload, match="nested deeper"):
        to_plain_value(order)


def test_the_client_imports_the_formats_late_and_pydantic_never():
    program = """
import sys
from streamlog.client.sync import Client
assert not [name for name in sys.modules if name.startswith("streamlog.schemas")]
from streamlog.client import SchemaDeserializer, SchemaSerializer
assert not {"fastavro", "pydantic"} & sys.modules.keys()
"""
    subprocess.run([sys.executable, "-c", program], check=True)


@both
@pytest.mark.parametrize("default", [0, ...])
@pytest.mark.parametrize(
    ("x", "y"),
    [
        (AliasChoices("a", "b"), None),
        (AliasChoices(AliasPath("a", "b"), "c"), AliasPath("a", "c")),
        (AliasPath("a", 1), AliasPath("a", -1, "b")),
        (AliasChoices("a", "b"), AliasChoices("a", "c")),
        (AliasPath("y", "real"), None),
        ("y", None),
    ],
)
def test_a_field_survives_any_validation_alias(kind, default, x, y):
    model = pydantic.create_model(
        "Model",
        x=(int, pydantic.Field(default, validation_alias=x, ge=0)),
        y=(int, pydantic.Field(default, validation_alias=y)),
    )
    assert dict(passed({"x": 3, "y": 4}, model, model, kind)) == {"x": 3, "y": 4}
    with pytest.raises(InvalidPayload, match="'x' is refused"):
        passed({"x": -1, "y": 4}, model, model, kind)


@both
def test_a_pydantic_dataclass_survives_its_validation_alias(kind):
    @pydantic.dataclasses.dataclass
    class Thing:
        x: Annotated[int, pydantic.Field(validation_alias=AliasChoices("a", "b"))] = 0

    assert passed({"x": 3}, Thing, Thing, kind).x == 3
