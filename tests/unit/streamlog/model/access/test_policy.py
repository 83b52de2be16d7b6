"""The indexed ACLs against a search through all of them."""

import re
from itertools import product
from pathlib import Path
from random import Random

import pytest

from consumer_groups.patterns import literal_prefixes
from contract.pages.permissions import render
from streamlog.model.access.entries import (
    OPERATIONS_BY_RESOURCE_TYPE,
    Acl,
    Operation,
    ResourceType,
    RoleMember,
)
from streamlog.model.access.policy import AccessPolicy

TOPIC = ResourceType.TOPIC
NAMES = ["".join(each) for length in (1, 2, 3) for each in product("abc", repeat=length)]
OWN = ["User:a", "Role:r", "User:*"]


def is_allowed(acls, operation, name):
    said = {
        (acl.deny, acl.operation.name)
        for acl in acls
        if acl.principal in OWN
        and acl.resource_type is TOPIC
        and (name.startswith(acl.name) if acl.prefixed else acl.name in {name, "*"})
    }
    named = [operation.name, "ALL"]
    implying = ["READ", "WRITE", "DELETE", "ALTER"] if operation is Operation.DESCRIBE else []
    denied = any((True, each) in said for each in named)
    return not denied and any((False, each) in said for each in named + implying)


def test_a_denial_wins_and_silence_is_a_no():
    for seed in range(100):
        pick = Random(seed).choice
        acls = [
            Acl(
                pick([*OWN, "User:r", "Role:a"]),
                pick(list(Operation)),
                pick([TOPIC, TOPIC, ResourceType.GROUP]),
                name := pick(["*", "a", "b", "ab", "aa"]),
                name != "*" and pick([True, False]),
                pick([True, False, False]),
            )
            for _ in range(seed % 25)
        ]
        policy = AccessPolicy([*acls, RoleMember("r", "a"), RoleMember("a", "r")])
        principals = policy.principals_of("a")
        for operation in OPERATIONS_BY_RESOURCE_TYPE[TOPIC]:
            expected = {name: is_allowed(acls, operation, name) for name in NAMES}
            for name in NAMES:
                assert (
                    policy.decide(principals, operation, TOPIC, name).allowed == expected[name]
                ), seed
            for prefix in ("", "a", "ab"):
                decision = policy.decide(principals, operation, TOPIC, prefix, prefixed=True)
                assert decision.allowed == all(
                    expected[n] for n in NAMES if n.startswith(prefix)
                ), seed


def test_a_pattern_matches_nothing_outside_its_prefixes():
    parts = ["a", "b", ".", "a?", "b*", "(a|bc)", "(ab)", "[ab]", "|c", "c{0}"]
    for pattern in map("".join, product(parts, repeat=3)):
        prefixes = tuple(literal_prefixes(pattern))
        assert all(n.startswith(prefixes) for n in NAMES if re.fullmatch(pattern, n)), pattern
    assert literal_prefixes(r"^eu\.(a|b).*|c") == ["eu.a", "eu.b", "c"]


def test_the_page_of_rules_is_current():
    assert (
        Path(__file__).parents[5] / "docs" / "reference" / "permissions.md"
    ).read_text() == render()


@pytest.mark.parametrize("topic", ["__schedules", "__messaging"])
def test_no_wildcard_shows_a_topic_with_the_data_of_other_resources(topic):
    for name, prefixed, allowed in [
        ("*", False, False),
        ("_", True, False),
        (topic, False, True),
    ]:
        policy = AccessPolicy([Acl("User:a", Operation.ALL, TOPIC, name, prefixed)])
        assert policy.decide(OWN, Operation.READ, TOPIC, topic).allowed == allowed
