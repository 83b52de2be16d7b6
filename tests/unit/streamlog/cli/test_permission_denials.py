"""A denied command says what the user tried, and which permission to ask for."""

import pytest

from streamlog.client import PermissionDenied
from tests.support.simulated.messaging_operator import operated


@pytest.fixture(scope="module")
def world():
    with operated() as world:
        yield world


def test_creating_a_queue_names_each_missing_permission(world):
    grants = {
        "DELETE group mails": "DELETE on group 'mails', because a queue uses the ACLs of the group",
        "READ topic t": "READ on topic 't'",
        "WRITE topic mails.dlq": "WRITE on topic 'mails.dlq'",
    }
    for count, advice in enumerate(grants.values()):
        world.log_in(world.user(f"q{count}", *list(grants)[:count]))
        message = world.refusal("queue create mails --topic t")
        assert f"User:q{count} may not create this queue; ask for {advice}" in message


@pytest.mark.parametrize(
    ("command", "action", "operation"),
    [("receive", "receive from", "READ"), ("describe", "describe", "DESCRIBE")],
)
def test_reading_a_queue_explains_the_permission_on_a_group(world, command, action, operation):
    world.log_in(world.user(command))
    assert world.refusal(f"queue {command} q").endswith(
        f"User:{command} may not {action} this queue; ask for {operation} on group 'q',"
        " because a queue uses the ACLs of the group with its name"
    )


@pytest.mark.parametrize("topic", ["t", "missing"])
def test_producing_asks_for_write_whether_or_not_the_topic_exists(world, tmp_path, topic):
    (tmp_path / "lines").write_text("a\n")
    world.log_in(world.user(f"p-{topic}"))
    assert world.refusal(f"produce {topic} --file {tmp_path}/lines") == (
        f"PERMISSION_DENIED: User:p-{topic} may not produce to topic '{topic}';"
        f" ask for WRITE on topic '{topic}', which includes DESCRIBE"
    )


@pytest.mark.parametrize(
    ("user", "grants", "options", "ending"),
    [
        ("a", [], "t", "from topic 't'; ask for READ on topic 't', which includes DESCRIBE"),
        ("b", ["DESCRIBE topic t"], "t", "from topic 't'; ask for READ on topic 't'"),
        (
            "c",
            [],
            "t --group g",
            "in group 'g'; ask for READ on group 'g', which includes DESCRIBE",
        ),
        ("d", ["READ group g"], "t --group g", "from topic 't'; ask for READ on topic 't'"),
        ("e", ["READ group g"], "--pattern t.* --group g", "with 't', which its pattern may match"),
    ],
)
def test_consuming_asks_for_read(world, user, grants, options, ending):
    assert world.publish(world.admin, "t") == ""
    world.log_in(world.user(user, *grants))
    assert world.refusal(f"consume {options} --from start --exit").endswith(ending)


def test_the_client_names_a_topic_that_it_sent_by_id(world):
    world.log_in(world.user("viewer", "DESCRIBE topic t"))

    async def send():
        async with world.client.producer() as producer:
            await producer.send("t", b"a")

    with pytest.raises(PermissionDenied, match=r"User:viewer may not WRITE topic 't'$"):
        world.complete(send())
