"""A client manages a subscription's rules as the rule managers of Azure's SDKs do."""

from uuid import uuid4

import pytest

from streamlog.model.messaging.names import stored_name
from streamlog.protocols.servicebus import rules

pytestmark = pytest.mark.usefixtures("shared_cluster")

PATH = "news/subscriptions/s"


def subscribed(world):
    world.entity(PATH).connect().declare_exchange("news", "fanout")
    return world.bus()


def sql(text):
    return {"sql-filter": {"expression": text}}


def add(bus, name, description, path=PATH):
    return bus.manage("add-rule", path, rule_name=name, rule_description=description)


def listed(bus, **page):
    assert bus.manage("enumerate-rules", PATH, **page) == "200 OK"
    found = [each["rule-description"].value for each in bus.result["rules"]]
    return {name: tuple(condition) for condition, _, name in found}


def test_rules_are_added_listed_and_removed(world):
    bus = subscribed(world)

    def delivered():
        sender = bus.sender("News")
        assert bus.send(sender, "a", {}, to="x") == "accepted"
        assert bus.send(sender, "b", {"n": 1}, reply_to="r") == "accepted"
        return world.connect().drain(PATH)

    assert delivered() == []
    assert add(bus, "A", sql("sys.To = 'x'")) == "200 OK"
    correlation = {"reply-to": "r", "label": None, "properties": {"n": 1}}
    assert add(bus, "B", {"correlation-filter": correlation}) == "200 OK"
    assert delivered() == [b"a", b"b"]
    assert listed(bus, top=1) == {"A": (83483426822, ["sys.To = 'x'", 20])}
    assert listed(bus, skip=1) == {"B": (83483426825, [*[None] * 3, "r", *[None] * 4, {"n": 1}])}
    assert bus.manage("remove-rule", PATH, rule_name="a") == "200 OK"
    assert delivered() == [b"b"]


def test_a_refused_rule_changes_nothing(world, monkeypatch):
    bus = subscribed(world)
    add(bus, "a", sql("1=1"))
    assert add(bus, "A", sql("1=0")).startswith("409")
    assert add(bus, "b" * 51, sql("1=1")).startswith("400")
    for wrong in (
        None,
        [],
        sql(5),
        sql("a =="),
        {"correlation-filter": {"properties": {"a": uuid4()}}},
    ):
        assert add(bus, "b", wrong).endswith("argument-error")
    assert "actions" in add(bus, "b", sql("1=1") | {"sql-rule-action": {"expression": "SET a=1"}})
    assert "not a subscription" in add(bus, "b", sql("1=1"), "news")
    assert add(bus, "b", sql("1=1"), PATH + "2").startswith("404")
    assert bus.manage("remove-rule", PATH, rule_name="b").startswith("404")
    assert list(listed(bus)) == ["a"]
    monkeypatch.setattr(rules, "RULES_MAX", 1)
    assert add(bus, "b", sql("1=1")).startswith("403")


def test_a_receiver_cannot_change_the_rules(world):
    bus = subscribed(world)
    add(bus, "a", sql("1=0"))
    reader = world.bus(world.user("bob", f"READ TOPIC {stored_name('/', PATH)}"))
    assert add(reader, "b", sql("1=1")).startswith("401")
    assert reader.manage("remove-rule", PATH, rule_name="a").startswith("401")
    assert list(listed(reader)) == ["a"]
    assert world.bus(world.user("eve")).manage("enumerate-rules", PATH).startswith("401")
