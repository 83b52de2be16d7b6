"""Users, API keys, roles, ACLs and quotas are changed, shown and explained."""

from dataclasses import replace

import pytest

from replication.ports import CallFailed
from replication.types import Position
from streamlog.cluster.metadata import access
from streamlog.cluster.metadata.records import AlterAccess
from streamlog.cluster.metadata.replay import replay
from streamlog.cluster.metadata.stored_access import entries_from_proto
from streamlog.model.access.entries import ApiKey, Quota, RoleMember, User
from streamlog.model.cluster_version import VERSION_WITH_ACLS
from streamlog.model.errors import StreamlogError
from tests.support.simulated.closed_world import acl, credentials


def test_a_preview_tells_what_the_change_then_does(world):
    """A user goes with all that names it: another one of its name inherits nothing."""
    token = world.user("alice", "READ topic a")
    world.alter(RoleMember("admin", "alice"), Quota("alice", calls_per_second=9))
    preview = world.alter(remove=[User("alice")], validate_only=True)
    assert len(preview.removed) == 5
    assert world.outcome("DescribeCluster", token) == "OK"
    assert world.alter(remove=[User("alice")]) == preview
    assert world.outcome("DescribeCluster", world.user("alice")) == "PERMISSION_DENIED"
    assert world.outcome("WhoAmI", token) == "AUTHENTICATION_FAILED"


def test_a_bad_change_says_why_and_does_nothing(world, monkeypatch):
    monkeypatch.setattr(access, "ENTRIES_MAX", 20)
    before, good = world.call("DescribeAccess", world.admin), credentials()[0]
    for put, flags, told in (
        ([User("oidc:x")], {}, "name is 'oidc:x', it must be 1 to 128"),
        ([User("a\n")], {}, "name is"),
        ([User("admin")], {}, "the user admin exists"),
        ([User("amdin")], {"replace_users": True}, "there is no user amdin"),
        ([User("a", (replace(good, iterations=1),))], {}, "4096 to 16384"),
        ([User("a", (replace(good, stored_key=b""),))], {}, "stored_key is 0"),
        ([User("a", (good, good))], {}, "each once"),
        ([ApiKey("0" * 16, "admin")], {}, "token_hash is 0"),
        ([acl("amdin", "READ topic a", deny=True)], {}, "there is no user amdin"),
        ([acl("Group:a", "READ topic a")], {}, "User:NAME, Role:NAME"),
        ([acl("admin", "WRITE group a")], {}, "READ, DELETE, DESCRIBE, ALL"),
        ([acl("admin", "READ topic a**")], {}, "a prefix has no"),
        ([acl("admin", "ALTER cluster a")], {}, "for the cluster"),
        ([RoleMember("r", "*")], {}, "user is"),
        ([], {"remove": [acl("admin", "READ topic odrers")]}, "there is no ACL"),
        ([User(f"u{n}") for n in range(20)], {}, "at most 20"),
        ([User("a")] * 1_000, {}, "1 to 1000"),
    ):
        with pytest.raises(CallFailed, match=told):
            world.alter(acl("Role:r", "READ topic fine"), *put, **flags)
    for entry in ({}, {"acl": {"principal": "User:admin"}}):
        assert world.outcome("AlterAccess", world.admin, put=[entry]) == "INVALID_REQUEST"
    assert world.call("DescribeAccess", world.admin) == before


def test_an_administrator_does_not_lock_itself_out_by_mistake(world):
    denial = acl("User:*", "ALL cluster", deny=True)
    for put, remove in (
        ([denial], []),
        ([], [User("admin")]),
        ([], [RoleMember("admin", "admin")]),
    ):
        with pytest.raises(CallFailed, match="could not change users and ACLs any more"):
            world.alter(*put, remove=remove)
    world.alter(denial, force=True)
    assert world.outcome("DescribeAccess", world.admin) == "PERMISSION_DENIED"


def test_no_answer_has_a_secret(world):
    answers = [world.alter(User("admin", credentials("new")), replace_users=True)]
    token, keys = "", []
    while token or not keys:
        answers.append(
            page := world.call("DescribeAccess", world.admin, page_size=2, page_token=token)
        )
        keys += [each.key for each in entries_from_proto(page.entries)]
        token = page.next_page_token
    state = world.parts(1).cluster.view.state
    assert keys == sorted(state.access)
    for secret in ("salt", "stored_key", "server_key", "token_hash", "decoy_key"):
        assert secret not in str((answers, world.audit, state))


def test_a_check_says_who_may_and_why(world):
    world.user("alice")
    world.user("bob")
    denial = acl("alice", "READ topic eu.pay", deny=True)
    world.alter(RoleMember("eu", "alice"), acl("Role:eu", "READ topic eu.*"), denial)

    def readers(name, user=""):
        answer = world.call("CheckAccess", world.admin, user=user, resource_type=2, name=name)
        found = (each for each in answer.decisions if each.operation == denial.operation)
        return {each.principal: (each.allowed, each.acl.name) for each in found}

    assert readers("eu.shop", "alice") == {"User:alice": (True, "eu.")}
    assert readers("eu.shop", "bob") == {"User:bob": (False, "")}
    assert readers("eu.pay") == {
        "Role:admin": (True, "*"),
        "Role:eu": (True, "eu."),
        "User:admin": (True, "*"),
        "User:alice": (False, "eu.pay"),
    }
    with pytest.raises(CallFailed, match="there is no user alcie"):
        readers("a", "alcie")


def test_nothing_is_written_that_an_older_node_would_stop_at(world):
    state = replace(world.parts(1).cluster.view.state, cluster_version=VERSION_WITH_ACLS - 1)
    with pytest.raises(StreamlogError, match="raise-version"):
        access.alter_access(state, AlterAccess((User("a"),)))


def test_a_late_repetition_does_not_undo_a_revocation(world):
    state, right = world.parts(1).cluster.view.state, acl("Role:admin", "ALL topic *")
    grant = AlterAccess((right,), request_id=1)
    for command in (grant, AlterAccess(remove=(right,), request_id=2), grant):
        for record in access.alter_access(state, command).records:
            state = replay(state, record, Position(0))
    assert right.key not in state.access
