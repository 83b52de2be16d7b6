"""What the registry promises, through the Python client on whole nodes in virtual time."""

import asyncio
import json
from contextlib import contextmanager
from dataclasses import replace

import pytest

from jepsen_like.sim.ports.scheduler import silence
from streamlog import schemas
from streamlog.client import ClientError, SchemaDefinition, SchemaRejected, SubjectVersion
from streamlog.client.schemas.cache import SchemaCache
from streamlog.model.cluster_version import VERSION_WITH_UNCHECKED_DEFAULTS
from streamlog.model.subjects import ID_AND_VERSION_MAX, REFERENCES_MAX, SCHEMA_BYTES_MAX
from streamlog.registry import decisions, parsing, queries
from tests.support.avro_schemas import BREAKING, FIRST, MONEY, PRICED, SECOND, record
from tests.support.cluster_versions import release_with
from tests.support.simulated.client_world import ClientWorld, simulated


@contextmanager
def refused(reason, words=""):
    with pytest.raises(ClientError, match=f"(?s)^{reason}: .*{words}") as raised:
        yield
    assert not raised.value.indefinite


async def erase(admin, subject, **options):
    await admin.delete_subject(subject, **options)
    return await admin.delete_subject(subject, permanent=True, **options)


@simulated
async def test_a_schema_has_one_id_and_a_subject_has_it_once(world):
    admin = world.admin
    assert await admin.list_subjects() == []
    assert not await admin.check_compatibility("a", FIRST)
    with refused("UNKNOWN_SCHEMA"):
        await admin.get_schema(1)
    assert "__schemas" not in [each.name for each in await admin.list_topics()]
    assert await admin.register_schema("a", FIRST) == SubjectVersion("a", 1, 1)
    assert await admin.register_schema("a", SECOND) == SubjectVersion("a", 2, 2)
    compact = SchemaDefinition(json.dumps(json.loads(FIRST.text)))
    assert await admin.register_schema("a", compact) == SubjectVersion("a", 1, 1)
    assert await admin.register_schema("b/c", SECOND) == SubjectVersion("b/c", 1, 2)
    assert json.loads((await admin.get_schema(2)).text) == json.loads(SECOND.text)
    assert (await admin.find_schema("a", FIRST)).version == 1
    assert (await admin.get_subject_version("a")).schema == await admin.get_schema(2)
    assert await admin.list_subjects() == await admin.list_schema_uses(2)
    assert await admin.list_subjects("b") == [SubjectVersion("b/c", 1, 2)]
    assert len((await admin.describe_topic("__schemas")).partitions) == 1
    with refused("UNKNOWN_SCHEMA"):
        await admin.find_schema("b/c", FIRST)
    with refused("UNKNOWN_SCHEMA"):
        await admin.get_schema(3)
    with refused("UNKNOWN_SUBJECT_VERSION", "its latest version is 2"):
        await admin.get_subject_version("a", 3)
    with refused("UNKNOWN_SUBJECT"):
        await admin.list_subject_versions("c")


@simulated
async def test_the_level_decides_which_versions_are_compared(world, monkeypatch):
    monkeypatch.setattr(parsing, "COMPARED_BYTES_MAX", 1)
    monkeypatch.setattr(parsing, "CACHED_BYTES_MAX", 2_000)
    admin, required = world.admin, record("id:long", "note:string")
    for each in (FIRST, SECOND):
        await admin.register_schema("a", each)
    with pytest.raises(SchemaRejected, match=r"INCOMPATIBLE_SCHEMA.* BACKWARD\. .*amount"):
        await admin.register_schema("a", BREAKING)
    assert await admin.check_compatibility("a", required) == []
    assert await admin.check_compatibility("a", required, version="latest") == []
    assert await admin.check_compatibility("a", required, version=1) != []
    assert await admin.check_compatibility("new", required, version="latest") == []
    await admin.alter_subject_config(compatibility="backward_transitive")
    with refused("INCOMPATIBLE_SCHEMA", "version 1"):
        await admin.register_schema("a", required)
    await admin.delete_subject("a", version=1)
    assert (await admin.register_schema("a", required)).version == 3
    config = await admin.alter_subject_config("a", compatibility="NONE")
    assert (config.compatibility, config.overridden) == ("NONE", ("compatibility",))
    assert await admin.register_schema("a", BREAKING) == SubjectVersion("a", 4, 4)
    config = await admin.alter_subject_config("a", unset=["compatibility"])
    assert (config.compatibility, config.overridden) == ("BACKWARD_TRANSITIVE", ())


@simulated
async def test_normalizing_finds_a_version_that_was_stored_without_it(world):
    admin = world.admin
    one, other = (
        SchemaDefinition(json.dumps({"type": "string", **extra}))
        for extra in ({"y": 1, "x": 2}, {"x": 2, "y": 1})
    )
    await admin.register_schema("a", one)
    with refused("UNKNOWN_SCHEMA"):
        await admin.find_schema("a", other)
    assert (await admin.register_schema("a", other, normalize=True)).version == 1
    await admin.alter_subject_config(normalize=True)
    assert (await admin.find_schema("a", other)).version == 1
    await admin.alter_subject_config("a", normalize=False)
    assert (await admin.register_schema("a", other)).version == 2


@simulated
async def test_deletion_is_soft_first_and_never_frees_an_id(world):
    admin = world.admin
    for subject, schema in (("a", FIRST), ("a", SECOND), ("b", FIRST)):
        await admin.register_schema(subject, schema)
    await admin.alter_subject_config("a", compatibility="FULL")
    with refused("NOT_SOFT_DELETED"):
        await admin.delete_subject("a", permanent=True)
    assert await admin.delete_subject("a", version="latest") == [2]
    with refused("ALREADY_SOFT_DELETED"):
        await admin.delete_subject("a", version=2)
    assert (await admin.get_subject_version("a")).version == 1
    assert (await admin.get_subject_version("a", 2, include_deleted=True)).deleted
    assert await admin.register_schema("a", SECOND) == SubjectVersion("a", 3, 2)
    assert await admin.delete_subject("a") == [1, 3]
    assert (await admin.get_subject_config("a")).overridden == ()
    assert [each.subject for each in await admin.list_subjects()] == ["b"]
    assert (await admin.list_subjects(include_deleted=True))[0] == SubjectVersion("a", 3, 2, True)
    assert "note" in (await admin.get_schema(2)).text
    assert await admin.delete_subject("a", permanent=True) == [1, 2, 3]
    assert await admin.list_schema_uses(1, include_deleted=True) == [SubjectVersion("b", 1, 1)]
    with refused("UNKNOWN_SCHEMA"):
        await admin.get_schema(2)
    assert await admin.register_schema("a", BREAKING) == SubjectVersion("a", 1, 3)


@simulated
async def test_a_version_stays_while_a_schema_refers_to_it(world):
    admin = world.admin
    with refused("INVALID_SCHEMA", "Register that version first.*cycle"):
        await admin.register_schema("money", PRICED)
    await admin.register_schema("money", MONEY)
    latest = record("price:Money", uses=[("Money", "money", None)])
    added = await admin.register_schema("a", latest)
    assert await admin.register_schema("a", PRICED) == added
    assert (await admin.get_schema(added.schema_id)).references == PRICED.references
    assert await admin.list_referrers("money") == [added.schema_id]
    await admin.register_schema("c", PRICED)
    both = r"version 1 of subject 'a' \(id 2\), version 1 of subject 'c' \(id 2\)"
    with refused("SCHEMA_REFERENCED", both):
        await admin.delete_subject("money")
    for permanent in (False, True):
        await admin.delete_subject("c", permanent=permanent)
    await admin.delete_subject("a")
    assert await admin.list_referrers("money", 1) == []
    await admin.delete_subject("money")
    with refused("INVALID_SCHEMA", "soft-deleted"):
        await admin.register_schema("b", PRICED)
    with refused("SCHEMA_REFERENCED", "permanently"):
        await admin.delete_subject("money", permanent=True)
    for subject in ("a", "money"):
        await admin.delete_subject(subject, permanent=True)
    assert await admin.list_subjects(include_deleted=True) == []


@simulated
async def test_modes_limit_changes_but_not_reads(world):
    admin = world.admin
    await admin.register_schema("a", FIRST)
    await admin.alter_subject_config(mode="READONLY")
    assert (await admin.register_schema("a", FIRST)).version == 1
    for change in (
        admin.register_schema("a", SECOND),
        admin.delete_subject("a"),
        admin.alter_subject_config("a", compatibility="NONE"),
        admin.import_schema("a", SECOND, 7),
    ):
        with refused("WRONG_SUBJECT_MODE", "the registry is in the mode READONLY"):
            await change
    await admin.alter_subject_config("a", mode="READWRITE")
    await admin.register_schema("a", SECOND)
    await admin.alter_subject_config(mode="READONLY_OVERRIDE")
    with refused("WRONG_SUBJECT_MODE"):
        await admin.delete_subject("a")


@simulated
async def test_an_import_keeps_ids_and_later_ids_follow_them(world):
    admin = world.admin
    await admin.register_schema("old", MONEY)
    with refused("WRONG_SUBJECT_MODE", "already has versions"):
        await admin.alter_subject_config(mode="IMPORT")
    await admin.alter_subject_config("a", mode="IMPORT")
    with refused("WRONG_SUBJECT_MODE", "subject 'a' is in the mode IMPORT"):
        await admin.register_schema("a", FIRST)
    for _ in range(2):
        assert await admin.import_schema("a", FIRST, 50, version=4) == SubjectVersion("a", 4, 50)
        assert await admin.import_schema("a", BREAKING, 9) == SubjectVersion("a", 5, 9)
        assert (await admin.import_schema("a", FIRST, 8, version=2, deleted=True)).deleted
    with refused("SCHEMA_CONFLICT", "the id 1 belongs to another schema"):
        await admin.import_schema("a", SECOND, 1)
    with refused("SCHEMA_CONFLICT", "has the id 50"):
        await admin.import_schema("a", SECOND, 60, version=4)
    assert (await admin.register_schema("b", SECOND)).schema_id == 51
    await admin.import_schema("a", record("x:int"), ID_AND_VERSION_MAX)
    with refused("REGISTRY_FULL", "would exceed"):
        await admin.register_schema("c", record("y:int"))


@simulated
async def test_bad_input_is_refused_with_advice(world):
    admin = world.admin
    for name in ("", "*", "a\n", ":.context:a", "x" * 256):
        with refused("INVALID_SUBJECT_NAME"):
            await admin.register_schema(name, FIRST)
    assert "__schemas" not in [each.name for each in await admin.list_topics()]
    await admin.register_schema("money", MONEY)
    deep = '{"type":"array","items":' * 5_000 + '"int"' + "}" * 5_000
    many = [(f"T{n}", "money", 1) for n in range(REFERENCES_MAX + 1)]
    for reason, words, schema in (
        ("INVALID_SCHEMA", "JSON", SchemaDefinition("{")),
        ("INVALID_SCHEMA", "deep", SchemaDefinition(deep)),
        ("INVALID_SCHEMA", "Money", record("price:Money")),
        ("INVALID_SCHEMA", "more than 100", record(uses=many)),
        ("INVALID_SCHEMA", "two of its references", record(uses=many[:1] * 2)),
        ("INVALID_SCHEMA", "another type", replace(PRICED, schema_type="JSON")),
        ("SCHEMA_TOO_LARGE", "split it", SchemaDefinition(" " * SCHEMA_BYTES_MAX + '"int"')),
    ):
        with refused(reason, words):
            await admin.register_schema("a", schema)
    with refused("INVALID_REQUEST", "allowed are compatibility, normalize, mode"):
        await admin.alter_subject_config(unset=["level"])
    with pytest.raises(ValueError, match="allowed are NONE, BACKWARD"):
        await admin.alter_subject_config(compatibility="STRICT")
    with pytest.raises(TypeError, match="give a SchemaDefinition"):
        await admin.register_schema("a", '"int"')


@simulated
async def test_the_limits_refuse_new_versions_until_old_ones_are_removed(world, monkeypatch):
    monkeypatch.setattr(decisions, "VERSIONS_MAX", 2)
    monkeypatch.setattr(decisions, "REGISTRY_BYTES_MAX", 4_000)
    admin = world.admin
    for schema in (FIRST, SECOND):
        await admin.register_schema("a", schema)
    await admin.delete_subject("a", version=1)
    with refused("REGISTRY_FULL", "has 2 versions"):
        await admin.register_schema("a", FIRST)
    await admin.register_schema("b", FIRST)
    for change in (
        admin.register_schema("c", FIRST),
        admin.alter_subject_config("c", mode="IMPORT"),
    ):
        with refused("REGISTRY_FULL", "no room"):
            await change
    await erase(admin, "b")
    await admin.register_schema("c", FIRST)


@simulated
async def test_listings_continue_on_further_pages(world, monkeypatch):
    monkeypatch.setattr(queries, "VERSIONS_PER_PAGE", 2)
    names = ["a", "b.1", "b.2", "b.3", "c"]
    for name in names:
        await world.admin.register_schema(name, FIRST)
    assert [each.subject for each in await world.admin.list_schema_uses(1)] == names
    assert [each.subject for each in await world.admin.list_subjects("b")] == names[1:4]


@simulated
async def test_a_release_with_another_canonical_form_finds_the_stored_versions(world, monkeypatch):
    admin, parse = world.admin, schemas.parse
    added = await admin.register_schema("a", FIRST)
    stored = await admin.get_schema(1)

    def parse_differently(*arguments, **options):
        schema = parse(*arguments, **options)
        schema.canonical = json.dumps(json.loads(schema.canonical), indent=3)
        return schema

    monkeypatch.setattr(schemas, "parse", parse_differently)
    world.parts(1).registry.parser._cache.clear()
    assert await admin.register_schema("a", FIRST) == added
    assert await admin.import_schema("a", FIRST, 1, version=1) == added
    assert await admin.get_schema(1) == stored


@simulated
async def test_stored_schemas_are_served_without_a_parser(world, monkeypatch):
    await world.admin.register_schema("a", FIRST)

    def lacking(*_, **__):
        raise ModuleNotFoundError("fastavro is not installed")

    monkeypatch.setattr(schemas, "parse", lacking)
    assert (await world.admin.get_subject_version("a")).schema == await world.admin.get_schema(1)
    with refused("SCHEMA_PARSER_MISSING", "fastavro"):
        await world.admin.register_schema("a", SECOND)


def with_null_default(*others):
    """Return a schema that Confluent's registry used to accept, although null is not a string."""
    source = json.loads(record("id:long", *others).text)
    source["fields"].append({"name": "note", "type": "string", "default": None})
    return SchemaDefinition(json.dumps(source))


@simulated
async def test_only_an_import_accepts_a_default_of_the_wrong_type(world):
    admin, flawed = world.admin, with_null_default()
    with refused("INVALID_SCHEMA", "its default must be a string"):
        await admin.register_schema("a", flawed)
    await admin.alter_subject_config("a", mode="IMPORT")
    added = await admin.import_schema("a", flawed, 7)
    await admin.alter_subject_config("a", mode="READWRITE")
    assert json.loads((await admin.get_schema(7)).text) == json.loads(flawed.text)
    assert (await SchemaCache(admin).parse_definition(flawed)).decode(b"\2\2x") == {
        "id": 1,
        "note": "x",
    }
    # A serializer that registers or looks up its schema keeps working after the migration.
    assert await admin.register_schema("a", flawed) == added
    assert (await admin.find_schema("a", flawed)).schema_id == 7
    for call in (admin.register_schema, admin.check_compatibility):
        with refused("INVALID_SCHEMA", "its default must be a string"):
            await call("a", with_null_default("count:long="))
    await admin.alter_subject_config("a", compatibility="FULL")
    assert "has no default" in (await admin.check_compatibility("a", FIRST))[0]
    assert (await admin.register_schema("a", SECOND)).version == 2


@simulated
async def test_a_registration_can_insist_on_its_version_number(world):
    admin = world.admin
    with refused("INVALID_SCHEMA", "version 2 .* its next version is 1"):
        await admin.register_schema("a", FIRST, version=2)
    for _ in range(2):
        assert await admin.register_schema("a", FIRST, version=1) == SubjectVersion("a", 1, 1)
    rivals = (
        admin.register_schema("a", record("id:long", f"{name}:long="), version=2) for name in "xy"
    )
    outcomes = await asyncio.gather(*rivals, return_exceptions=True)
    assert {type(each) for each in outcomes} == {SubjectVersion, SchemaRejected}
    await admin.delete_subject("a", version=2)
    assert (await admin.register_schema("a", SECOND, version=3)).version == 3


def test_what_older_nodes_would_misread_needs_the_new_cluster_version(monkeypatch):
    release_with(monkeypatch, VERSION_WITH_UNCHECKED_DEFAULTS - 1)
    with silence():
        world = ClientWorld()
        with refused("UNSUPPORTED_VERSION"):
            world.complete(world.admin.register_schema("a", FIRST, version=1))
        world.complete(world.admin.alter_subject_config("a", mode="IMPORT"))
        with refused("UNSUPPORTED_VERSION"):
            world.complete(world.admin.import_schema("a", with_null_default(), 7))
        world.dispose()
