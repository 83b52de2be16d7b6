"""What the audit log is told."""

import json

from streamlog.access import audit


def test_logins_refusals_and_changes_are_recorded(world):
    token = world.user("alice", "CREATE topic a", "WRITE topic a")
    granted = world.events("change")[-2]["request"]["put"][1]["acl"]
    assert (granted["principal"], granted["operation"]) == ("User:alice", "OPERATION_CREATE")
    world.audit.clear()
    world.call("CreateTopic", token, name="a", validate_only=True)
    for name in ("a", "a", "b"):
        world.outcome("CreateTopic", token, name=name, config={"retention.ms": "1d"})
    world.publish(token, "a")
    world.outcome("WhoAmI", token + "0")
    lines = json.loads(json.dumps(world.audit))
    assert {each["principal"] for each in lines} == {"User:alice"}
    assert [(each["event"], each.get("outcome") or each.get("reason")) for each in lines] == [
        ("login", None),
        ("change", "OK"),
        ("change", "TOPIC_EXISTS"),
        ("access_denied", "may not CREATE topic 'b'"),
        ("login_refused", f"wrong secret for the API key {lines[0]['key_id']}"),
    ]
    assert lines[1]["request"] == {"name": "a", "config": {"retention.ms": "1d"}}
    assert token[-20:] not in str(lines)


def test_a_flood_of_refusals_is_counted_and_hides_nothing(world, monkeypatch):
    monkeypatch.setattr(audit, "DISTINCT_EVENTS_MAX", 5)
    token = world.user("alice")
    world.call("GetMetadata", token, topics=["same"] * 100 + [f"t{n}" for n in range(100)])
    assert len(world.events("access_denied")) == 5
    world.topic("new")
    assert world.audit[-1]["request"]["name"] == "new"
    world.publish(world.user("bob"), "new")
    assert world.audit[-1]["reason"] == "may not WRITE topic 'new'"
    world.run(61)
    assert [each["repeated"] for each in world.events("access_denied")[6:]] == [99, 96]


def test_a_request_with_fractions_is_recorded(world):
    world.topic("a")
    token = world.user("alice", "ALL topic a", "ALL group q")
    condition = {"name": "pages", "range": {"least": 1.5, "most": float("inf")}}
    definition = {"bindings": [{"topic": "a", "filter": {"all_of": [condition]}}]}
    assert world.outcome("CreateQueue", token, queue="q", definition=definition) == "OK"
    told = json.dumps(world.events("change")[-1], allow_nan=False)
    assert '{"least": 1.5, "most": "inf"}' in told
