"""The doctor and the commands say when a subject is missing, on a node in virtual time."""

import json
from dataclasses import replace
from unittest.mock import AsyncMock

import pytest

from streamlog.client import Admin, SchemaDefinition, TopicListing, TopicUnknown

TEXT = SchemaDefinition('"string"')
BOTH = {"value.schema.validation": "id", "key.schema.validation": "payload"}


@pytest.fixture
def world(cluster_of):
    return cluster_of(1)


def test_the_doctor_reports_a_validated_topic_whose_subject_has_no_versions(world):
    world.complete(world.admin.create_topic("paid", config=BOTH))
    key, value = world.finds("subject_missing", "subject_missing")
    assert key.problem == "topic paid validates its keys, but the subject paid-key has no versions"
    assert "whose value is not null" in value.impact
    assert "whose key is not null" in key.impact
    assert "paid-value" in value.problem
    with pytest.raises(TopicUnknown):  # The doctor has changed nothing.
        world.complete(world.admin.describe_topic("__schemas"))
    for subject in BOTH:
        world.complete(world.admin.register_schema(f"paid-{subject.partition('.')[0]}", TEXT))
    world.finds()
    world.complete(world.admin.delete_subject("paid-value"))
    assert world.finds("subject_missing") == [value]


def test_the_oldest_of_many_topics_is_checked_without_a_request_for_each(world, monkeypatch):
    world.complete(world.admin.create_topic("paid", config=BOTH))
    world.complete(world.admin.register_schema("paid-key", TEXT))
    listed = {each.name: each for each in world.complete(world.admin.list_topics())}
    newer = [replace(listed["orders"], name=f"t{n}", topic_id=10**6 + n) for n in range(501)]
    monkeypatch.setattr(Admin, "list_topics", AsyncMock(return_value=[*listed.values(), *newer]))
    monkeypatch.setattr(Admin, "describe_topic", describe := AsyncMock(return_value=None))
    (found,) = (each for each in world.findings() if each.check == "subject_missing")
    assert ("paid-value" in found.problem, describe.call_count) == (True, 0)


def test_topics_are_described_if_an_older_node_lists_them(world, monkeypatch):
    paid = world.complete(world.admin.create_topic("paid", partitions=1, config=BOTH))
    listed = [TopicListing("paid", paid.topic_id, 1, 1)]
    monkeypatch.setattr(Admin, "list_topics", AsyncMock(return_value=listed))
    world.finds("subject_missing", "subject_missing")


def test_the_schema_commands_point_out_a_misspelt_subject_and_a_new_key_schema(world, tmp_path):
    (file := tmp_path / "a.avsc").write_text('"int"')
    assert "note" not in world.type(f"streamlog schema register orders-key {file}")
    for command in (f"check ordrs-key {file}", "config ordrs-key --compatibility FULL"):
        printed = world.type(f"streamlog schema {command}")
        assert "subject 'ordrs-key' has no versions" in printed
        assert "did you mean 'orders-key'?" in printed
        assert "is compatible" not in printed
    for subject, has_versions in (("orders-key", True), ("other", False)):
        printed = world.type(f"streamlog schema check {subject} {file} -o json")
        content, _ = json.JSONDecoder().raw_decode(printed)
        assert (content["compatible"], content["has_versions"]) == (True, has_versions)
    assert "note" not in world.type("streamlog schema config orders-key")
    assert "note" not in world.type("streamlog schema config")
    file.write_text('"long"')
    assert "tombstones" in world.type(f"streamlog schema register orders-key {file}")


def test_a_scheduled_message_is_encoded_by_a_subject(world):
    world.complete(world.admin.create_topic("paid", config=BOTH))
    world.complete(world.admin.register_schema("paid-key", TEXT))
    world.complete(world.admin.register_schema("paid-value", SchemaDefinition('"long"')))
    add = "streamlog schedule add paid --delay 1h --value-subject paid-value"
    world.type(f"{add} 7 --key ada --key-subject paid-key")
    (message,) = json.loads(world.type("streamlog schedule list paid -o json"))["messages"]
    assert (message["key"], message["value"]) == ("ada", 7)
