"""Which names a role may have."""

import pytest

from streamlog.model.access.checks import check_entry
from streamlog.model.access.entries import Acl, Operation, ResourceType, RoleMember
from streamlog.model.errors import StreamlogError


def entries_of(role):
    return [RoleMember(role, "ann"), Acl(f"Role:{role}", Operation.READ, ResourceType.TOPIC, "a")]


def test_the_names_of_identity_providers_are_accepted_and_keep_distinct_keys():
    roles = [
        "/a/b",
        "read:orders",
        "a of ann",
        "a",
        "a READ on topic 'a'",
        "می\u200cرود",
        "x" * 512,
    ]
    entries = [entry for role in roles for entry in entries_of(role)]
    for entry in entries:
        check_entry(entry)
    assert len({entry.key for entry in entries}) == len(entries)


@pytest.mark.parametrize(
    "role", ["", "*", " a", "a ", "a\nb", "a\x1b[0m", "a\u202eb", "a\ud800", "x" * 513]
)
def test_a_name_that_would_mislead_is_refused_with_what_is_allowed(role):
    for entry in entries_of(role):
        with pytest.raises(StreamlogError, match="1 to 512 characters"):
            check_entry(entry)
