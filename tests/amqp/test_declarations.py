"""Declaring and deleting queues, exchanges and bindings, with the reply code of each refusal."""

import pytest

from tests.amqp.client import text, unique

REFUSALS = {
    "passive queue": (404, lambda c, q: c.queue_declare("missing", passive=True)),
    "passive exchange": (404, lambda c, q: c.exchange_declare("missing", passive=True)),
    "get": (404, lambda c, q: c.basic_get("missing")),
    "consume": (404, lambda c, q: c.basic_consume("missing", print)),
    "purge": (404, lambda c, q: c.queue_purge("missing")),
    "publish": (404, lambda c, q: c.basic_publish("missing", "", b"")),
    "bind missing queue": (404, lambda c, q: c.queue_bind("missing", "amq.direct")),
    "bind to missing exchange": (404, lambda c, q: c.queue_bind(q, "missing")),
    "missing source": (404, lambda c, q: c.exchange_bind("amq.direct", "missing")),
    "missing destination": (404, lambda c, q: c.exchange_bind("missing", "amq.direct")),
    "reserved queue name": (403, lambda c, q: c.queue_declare("amq.mine", durable=True)),
    "reserved exchange name": (403, lambda c, q: c.exchange_declare("amq.mine")),
    "delete built-in exchange": (403, lambda c, q: c.exchange_delete("amq.direct")),
    "declare default exchange": (403, lambda c, q: c.exchange_declare("", durable=True)),
    "delete default exchange": (403, lambda c, q: c.exchange_delete("")),
    "bind to default exchange": (403, lambda c, q: c.queue_bind(q, "")),
    "unbind from default exchange": (403, lambda c, q: c.queue_unbind(q, "")),
    "default destination": (403, lambda c, q: c.exchange_bind("", "amq.direct")),
    "unknown exchange type": (406, lambda c, q: c.exchange_declare(unique(), "wrong")),
    "unknown x-match": (406, lambda c, q: c.queue_bind(q, "amq.match", "", {"x-match": "some"})),
    "ack": (406, lambda c, q: c.basic_ack(9)),
    "ack multiple": (406, lambda c, q: c.basic_ack(9, multiple=True)),
    "nack": (406, lambda c, q: c.basic_nack(9)),
    "reject": (406, lambda c, q: c.basic_reject(9)),
    "commit without select": (406, lambda c, q: c.tx_commit()),
    "rollback without select": (406, lambda c, q: c.tx_rollback()),
    "transaction with confirms": (406, lambda c, q: c.tx_select()),
}
CODE_NAMES = {403: "ACCESS_REFUSED - ", 404: "NOT_FOUND - ", 406: "PRECONDITION_FAILED - "}


@pytest.mark.parametrize("case", REFUSALS)
def test_refusal_closes_only_the_channel(client, case):
    (code, call), queue = REFUSALS[case], client.queue("exclusive")
    with client.closes_channel(code, CODE_NAMES[code]):
        call(client.channel, queue)


@pytest.mark.parametrize(
    "arguments",
    [
        {"message_ttl": -1},
        {"message_ttl": "1000"},
        {"expires": 0},
        {"max_length": -1},
        {"max_length_bytes": "many"},
        {"overflow": "wrong"},
        {"max_priority": 256},
        {"dead_letter_exchange": 1},
        {"dead_letter_routing_key": "without an exchange"},
        {"single_active_consumer": "yes"},
        {"queue_type": "wrong"},
    ],
    ids=str,
)
def test_invalid_queue_argument_declares_nothing(client, arguments):
    with client.closes_channel(406):
        client.queue(name=(name := unique()), **arguments)
    assert client.is_missing(name)


@pytest.mark.parametrize("flags", ["", "durable exclusive", "durable auto_delete"])
def test_quorum_queue_must_be_durable_and_shared(client, flags):
    with client.closes_channel(406):
        client.queue(flags, queue_type="quorum")


def test_repeated_declaration_reports_ready_messages_and_consumers(client, other):
    queue = client.queue()
    client.publish(queue, "abc")
    client.channel.basic_qos(prefetch_count=1)
    client.receive(client.consume(queue), 1)
    found = other.channel.queue_declare(queue, durable=True).method
    assert (found.queue, found.message_count, found.consumer_count) == (queue, 2, 1)


def test_queue_cannot_be_declared_differently(client, other):
    queue = client.queue(max_length=5)
    for flags, arguments in (
        ("", {"max_length": 5}),
        ("durable auto_delete", {"max_length": 5}),
        ("durable", {}),
        ("durable", {"max_length": 6}),
        ("durable", {"max_length": 5, "message_ttl": 1}),
        ("durable", {"max_length": 5, "queue_type": "quorum"}),
    ):
        with other.closes_channel(406, "inequivalent arg"):
            other.queue(flags, queue, **arguments)
    with other.closes_channel(405):
        other.queue("durable exclusive", queue, max_length=5)


def test_unknown_arguments_and_the_default_queue_type_are_no_difference(client):
    client.queue(name=client.queue(colour="red"), colour="blue", queue_type="classic")
    client.channel.exchange_declare(client.exchange(), arguments={"colour": "red"})


@pytest.mark.parametrize(
    "options",
    [
        {"exchange_type": "topic"},
        {"durable": True},
        {"auto_delete": True},
        {"internal": True},
        {"arguments": {"alternate-exchange": "other"}},
    ],
    ids=str,
)
def test_exchange_cannot_be_declared_differently(client, other, options):
    exchange = client.exchange()
    other.channel.exchange_declare(exchange, passive=True, **options)
    with other.closes_channel(406, "inequivalent arg"):
        other.channel.exchange_declare(exchange, **options)


def test_built_in_exchanges_can_be_declared_as_they_are(client):
    for kind in "direct", "fanout", "topic", "headers":
        client.channel.exchange_declare(f"amq.{kind}", kind, durable=True)


def test_removing_what_is_not_there_succeeds(client):
    assert client.channel.queue_delete("missing").method.message_count == 0
    client.channel.exchange_delete("missing")
    client.channel.queue_unbind(client.queue("exclusive"), "amq.direct", "key")
    client.channel.queue_unbind("missing", "missing", "key")
    client.channel.exchange_unbind("missing", "missing", "key")


def test_empty_queue_name_means_the_last_one_of_the_channel(client):
    with client.closes_channel(404):
        client.get("")
    queue = client.channel.queue_declare("", exclusive=True).method.queue
    assert queue.startswith("amq.gen-")
    client.channel.queue_bind("", "amq.direct", "")  # The empty key also becomes the queue's name.
    client.publish(queue, "abc", "amq.direct")
    assert client.get("").body == b"a"
    assert client.channel.queue_purge("").method.message_count == 2
    client.channel.queue_delete("")
    assert client.is_missing(queue)


def test_names_may_have_any_characters_and_stay_distinct(client, other):
    endings = ["w@host.pidbox", "w:host.pidbox", "W@host.pidbox", " /../größe*#", "n" * 238]
    names = [prefix + ending for prefix in [unique()] for ending in endings]
    for name in names:
        client.channel.exchange_declare(name, "fanout", durable=True)
        client.channel.queue_bind(client.queue(name=name), name)
        other.publish("", [name], name)
    assert [text(client.drain(name)) for name in names] == names


def test_conditional_deletion(client, declare):
    queue, exchange = declare(), client.exchange()
    client.channel.queue_bind(queue, exchange)
    client.publish(queue, "ab")
    with client.closes_channel(406):
        client.channel.queue_delete(queue, if_empty=True)
    with client.closes_channel(406):
        client.channel.exchange_delete(exchange, if_unused=True)
    client.consume(queue)
    with client.closes_channel(406):
        client.channel.queue_delete(queue, if_unused=True)
    client.until(lambda: client.count(queue) == 2)
    assert client.channel.queue_delete(queue).method.message_count == 2
    client.channel.exchange_delete(exchange, if_unused=True)


def test_recreated_queue_has_no_old_messages_or_bindings(client, other, declare):
    queue = declare()
    client.channel.queue_bind(queue, "amq.direct")
    other.publish(queue, "ab")
    old = client.get(queue, auto_ack=False)
    client.channel.queue_delete(queue)
    declare(name=queue)
    other.publish(queue, "c", "amq.direct")
    other.publish(queue, "d")
    client.channel.basic_ack(old.tag)
    assert text(client.drain(queue)) == "d"


def test_exclusive_queue_belongs_to_its_connection(client, other):
    queue = client.queue("exclusive")
    client.channel.close()
    for call in (
        other.get,
        other.count,
        other.consume,
        lambda name: other.queue("exclusive", name),
        lambda name: other.channel.queue_bind(name, "amq.direct"),
        lambda name: other.channel.queue_purge(name),  # noqa: PLW0108
        lambda name: other.channel.queue_delete(name),  # noqa: PLW0108
    ):
        with other.closes_channel(405, "RESOURCE_LOCKED"):
            call(queue)
    client.connection.close()
    other.until(lambda: other.is_missing(queue))


@pytest.mark.parametrize("flags", ["auto_delete", "durable auto_delete"])
def test_auto_delete_queue_goes_with_its_last_consumer(client, other, flags):
    queue = client.queue(flags)
    assert other.get(queue) is None
    client.consume(queue, consumer_tag="first")
    inbox = other.consume(queue)
    client.channel.basic_cancel("first")
    client.publish(queue)
    other.receive(inbox, 1)
    other.connection.close()
    client.until(lambda: client.is_missing(queue))


@pytest.mark.parametrize("flags", ["", "auto_delete"])
def test_queue_that_is_not_durable_outlives_its_connection(client, other, flags):
    client.publish(queue := client.queue(flags))
    client.connection.close()
    assert text(other.drain(queue)) == "a"


def test_auto_delete_exchanges_go_with_their_last_binding(client):
    first, second = client.exchange(auto_delete=True), client.exchange(auto_delete=True)
    client.channel.exchange_bind(second, first)
    queue = client.bound(second, "a", "b")
    client.channel.queue_unbind(queue, second, "a")
    assert not client.is_missing(second, "exchange")
    client.channel.queue_delete(queue)
    assert client.is_missing(second, "exchange")
    assert client.is_missing(first, "exchange")


@pytest.mark.exhaustive
@pytest.mark.parametrize("flags", ["durable", "exclusive"])
def test_queue_expires_only_while_it_has_no_consumer(client, flags):
    queue = client.queue(flags, expires=3_000)
    client.consume(queue, consumer_tag="only")
    client.channel.queue_bind(queue, exchange := client.exchange(auto_delete=True))
    client.connection.sleep(4)
    assert not client.is_missing(queue)
    client.channel.basic_cancel("only")
    # Asking for the queue itself would count as a use.
    client.until(lambda: client.is_missing(exchange, "exchange"))
    assert client.is_missing(queue)
