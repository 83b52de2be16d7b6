"""The cache of schemas and the lenient decoder, against whole nodes in virtual time."""

import asyncio
import sys

import pytest

from streamlog.client import ConnectionLost, PermissionDenied, SchemaUnknown
from streamlog.client.schemas import cache as caching
from streamlog.client.schemas.cache import ERROR_TTL_MS, SchemaCache
from streamlog.client.schemas.decoding import FAILED_LOOKUPS_MAX, DecodedValue, LenientDecoder
from streamlog.cluster import membership_rules
from streamlog.model.cluster_version import VERSION_WITH_SCHEMA_REGISTRY
from streamlog.schemas import join_header
from tests.support.avro_schemas import FIRST, MONEY, PRICED, SECOND
from tests.support.simulated.client_world import simulated
from tests.support.simulated.closed_world import acl

SEVEN = b"\x0e"


def counted_cache(world):
    return SchemaCache(world.client(None, as_node=True).admin())


async def shown(decoder, *values):
    await decoder.load(values)
    return [decoder.decode(value) for value in values]


@simulated
async def test_concurrent_callers_share_one_fetch_of_a_schema_and_its_references(world):
    await world.admin.register_schema("money", MONEY)
    await world.admin.register_schema("a", PRICED)
    await world.admin.delete_subject("a")
    await world.admin.delete_subject("money")
    cache = counted_cache(world)
    assert cache.get_if_fresh(2) is None
    cancelled = asyncio.create_task(cache.get(2))
    others = asyncio.gather(*(cache.get(2) for _ in range(5)))
    await asyncio.sleep(0)
    cancelled.cancel()
    assert set(await others) == {cache.get_if_fresh(2)}
    assert cache.get_if_fresh(2).decode(SEVEN) == {"price": {"cents": 7}}
    assert (world.calls["GetSchema"], world.calls["GetSubjectVersion"]) == (1, 1)


@simulated
async def test_an_entry_expires_but_outlives_the_registry(world, monkeypatch):
    monkeypatch.setattr(caching, "SCHEMA_TTL_MS", 2_000)
    admin, cache = world.admin, counted_cache(world)
    await admin.register_schema("a", FIRST)
    await admin.register_schema("b", SECOND)
    await cache.get(1)
    await admin.delete_subject("a")
    await admin.delete_subject("a", permanent=True)
    await admin.alter_subject_config("a", mode="IMPORT")
    await admin.import_schema("a", MONEY, 1)
    await asyncio.sleep(2)
    assert cache.get_if_fresh(1) is None
    assert (await cache.get(1)).decode(SEVEN) == {"cents": 7}

    world.cluster.kill(world.node(1), power_cut=True)
    await asyncio.sleep(2)
    began = world.loop.time()
    decoder = LenientDecoder(cache)
    for _ in range(3):
        missing, stale = await shown(decoder, join_header(2, SEVEN), join_header(1, SEVEN))
        assert stale == DecodedValue(1, {"cents": 7})
        assert "did not answer" in missing.problem
    assert world.loop.time() - began < 7
    failures = await asyncio.gather(*(cache.get(2) for _ in range(5)), return_exceptions=True)
    assert all(isinstance(each, ConnectionLost) for each in failures)
    assert world.loop.time() - began < 40


@simulated
async def test_the_cache_is_bounded(world, monkeypatch):
    monkeypatch.setattr(caching, "SCHEMAS_MAX", 2)
    cache = counted_cache(world)
    for name, schema in zip("abc", (FIRST, SECOND, MONEY), strict=True):
        await cache.get((await world.admin.register_schema(name, schema)).schema_id)
    assert [cache.has(each) for each in (1, 2, 3)] == [False, True, True]
    monkeypatch.setattr(caching, "SCHEMAS_BYTES_MAX", 1)
    await cache.get(1)
    assert [cache.has(each) for each in (1, 2, 3)] == [True, False, False]


@simulated
async def test_unknown_and_forbidden_ids_are_remembered_briefly(world):
    await world.admin.register_schema("a", FIRST)
    cache = SchemaCache(world.client().admin())
    for _ in range(3):
        with pytest.raises(PermissionDenied):
            await cache.get(1)
        with pytest.raises((SchemaUnknown, PermissionDenied)):
            await cache.get(2)
    assert world.calls["GetSchema"] == 2
    (denied,) = await shown(LenientDecoder(cache), join_header(1, SEVEN))
    assert "You may not read schema 1" in denied.problem
    await world.grant(acl("alice", "READ subject a"))
    await asyncio.sleep(ERROR_TTL_MS / 1000)
    assert await shown(LenientDecoder(cache), join_header(1, SEVEN)) == [DecodedValue(1, {"id": 7})]


@simulated
async def test_the_decoder_explains_what_it_cannot_decode_and_limits_its_calls(world):
    await world.admin.register_schema("a", FIRST)
    decoder = LenientDecoder(counted_cache(world))
    plain = (None, b"", b"\0", b"text!", bytes(8), b"\0\xff\xff\xff\xff")
    assert await shown(decoder, *plain) == [None] * len(plain)
    assert not world.calls
    binary = [join_header(1_000 + each, b"") for each in range(100)]
    *unknown, short, good = await shown(
        decoder, *binary, join_header(1, b""), join_header(1, SEVEN)
    )
    assert good == DecodedValue(1, {"id": 7})
    assert short.problem.startswith("The payload does not match schema 1. The field 'id'")
    assert unknown[0].problem == "The registry has no schema with the id 1000."
    assert "not looked up" in unknown[-1].problem
    assert world.calls["GetSchema"] == 1 + FAILED_LOOKUPS_MAX


@simulated
async def test_the_decoder_names_the_missing_extra(world, monkeypatch):
    await world.admin.register_schema("a", FIRST)
    monkeypatch.delitem(sys.modules, "streamlog.schemas.avro.schema")
    monkeypatch.setitem(sys.modules, "fastavro", None)
    (found,) = await shown(LenientDecoder(counted_cache(world)), join_header(1, SEVEN))
    assert "is not installed. It is in the extra `schemas`" in found.problem


@simulated
async def test_reading_creates_no_registry(world):
    values = [join_header(each, SEVEN) for each in range(1, 50)]
    assert await shown(LenientDecoder(counted_cache(world)), *values) == [None] * len(values)
    assert world.calls["GetSchema"] == 1
    assert "__schemas" not in [each.name for each in await world.admin.list_topics()]


@pytest.fixture
def old_cluster(monkeypatch):
    monkeypatch.setattr(membership_rules, "NEWEST_VERSION", VERSION_WITH_SCHEMA_REGISTRY - 1)


def test_an_old_cluster_has_no_schema_records(old_cluster, world):
    decoder = LenientDecoder(SchemaCache(world.client().admin()))
    assert world.complete(shown(decoder, join_header(1, SEVEN))) == [None]
    assert world.calls["GetSchema"] == 1
