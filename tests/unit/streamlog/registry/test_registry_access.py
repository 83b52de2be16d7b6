"""Permissions, quotas, shares and the audit log of the registry, beyond the matrix of all methods."""

import pytest

from streamlog.client import ClientError, PermissionDenied, Quota, Security
from streamlog.registry import decisions, queries
from tests.support.avro_schemas import FIRST, MONEY, PRICED, SECOND
from tests.support.simulated.client_world import PASSWORD, simulated
from tests.support.simulated.closed_world import acl


@pytest.mark.parametrize("world", [{"nodes": 3}], indirect=True)
@simulated
async def test_a_user_sees_only_its_subjects_at_every_node(world, monkeypatch):
    monkeypatch.setattr(queries, "VERSIONS_PER_PAGE", 1)
    for each in (("own-1", FIRST), ("own-2", FIRST), ("secret", FIRST), ("secret-2", MONEY)):
        await world.admin.register_schema(*each)
    await world.grant(grant := acl("alice", "READ subject own-*"))
    alice = world.client().admin()
    for _ in range(3):
        assert await alice.get_schema(1) == await world.admin.get_schema(1)
        assert [each.subject for each in await alice.list_subjects()] == ["own-1", "own-2"]
        assert [each.subject for each in await alice.list_schema_uses(1)] == ["own-1", "own-2"]
        with pytest.raises(PermissionDenied, match="any subject that has the schema") as denied:
            await alice.get_schema(2)
        assert "secret" not in f"{denied.value}{denied.value.metadata}"
    reasons = [each["reason"] for each in world.audit if each["event"] == "access_denied"]
    assert set(reasons) == {"may not READ any subject that has the schema with the id 2"}
    await world.revoke(grant)
    with pytest.raises(PermissionDenied):
        await alice.get_schema(1)


@simulated
async def test_the_defaults_and_the_ids_need_a_permission_on_all_subjects(world):
    await world.grant(acl("alice", "ALL subject own"), acl("alice", "READ topic *"))
    alice = world.client()
    await alice.admin().alter_subject_config("own", mode="IMPORT")
    with pytest.raises(PermissionDenied, match="ALTER_CONFIGS all subjects"):
        await alice.admin().alter_subject_config(compatibility="NONE")
    with pytest.raises(PermissionDenied, match="WRITE all subjects"):
        await alice.admin().import_schema("own", FIRST, 7)
    with pytest.raises(PermissionDenied):
        _ = [record async for record in alice.read("__schemas")]


@simulated
async def test_whoever_administers_the_cluster_may_use_subjects_unless_denied(world):
    await world.grant(acl("alice", "ALL cluster"), acl("alice", "WRITE subject b", deny=True))
    alice = world.client().admin()
    await alice.register_schema("a", FIRST)
    with pytest.raises(PermissionDenied):
        await alice.register_schema("b", FIRST)
    await world.grant(acl("alice", "ALTER cluster", deny=True))
    with pytest.raises(PermissionDenied):
        await alice.get_subject_version("a")


@simulated
async def test_changes_are_audited_and_count_toward_the_quota(world):
    await world.grant(acl("alice", "ALL subject *"), Quota("alice", changes_per_second=1))
    alice, started_s = world.client().admin(), world.scheduler.now
    for schema in (FIRST, SECOND) * 3:
        await alice.register_schema("a", schema)
    await alice.get_schema(1)
    await alice.delete_subject("a", version=2)
    assert world.scheduler.now - started_s > 3
    changes = [e for e in world.audit if e["event"] == "change" and "alice" in e["principal"]]
    methods = [each["method"].rpartition("/")[2] for each in changes]
    assert methods == ["RegisterSchema"] * 6 + ["DeleteSubjectVersions"]
    assert (changes[-1]["request"], changes[-1]["outcome"]) == (
        {"subject": "a", "version": 2},
        "OK",
    )


@simulated
async def test_a_user_who_fills_the_registry_leaves_room_for_others(world, monkeypatch):
    monkeypatch.setattr(decisions, "REGISTRY_BYTES_MAX", 12_000)
    await world.admin.create_user("bob", PASSWORD)
    await world.grant(acl("*", "WRITE subject *"))
    alice = world.client().admin()
    for number in range(11):
        await alice.register_schema(f"a{number}", FIRST)
    with pytest.raises(ClientError, match=r"REGISTRY_FULL.*alice holds"):
        await alice.register_schema("more", FIRST)
    bob = world.client(Security(user="bob", password=PASSWORD)).admin()
    await bob.register_schema("b", SECOND)


@simulated
async def test_a_refused_deletion_does_not_name_a_hidden_subject(world):
    await world.admin.register_schema("money", MONEY)
    await world.admin.register_schema("hidden", PRICED)
    await world.grant(acl("alice", "ALL subject money"))
    with pytest.raises(ClientError, match=r"delete a version that you may not describe \(id 2\)$"):
        await world.client().admin().delete_subject("money")
