"""Which queues a message reaches, and when it is returned."""

import itertools

import pytest
from pika.exceptions import UnroutableError

from tests.amqp.client import text

LONG_KEY = ".".join("w" * 40)
KEYS = ["", "a", "a.b", "a.b.c", "a..c", "a.", "abc", "ab*", LONG_KEY]
PATTERNS = {
    "#": KEYS,
    "#.#": KEYS,
    "": [""],
    "*": ["a", "abc", "ab*"],
    "a.*": ["a.b", "a."],
    "a.#": ["a", "a.b", "a.b.c", "a..c", "a."],
    "a.*.c": ["a.b.c", "a..c"],
    "#.b.#": ["a.b", "a.b.c"],
    "*.#.*.*": ["a.b.c", "a..c", LONG_KEY],
    "ab*": ["ab*"],
    "A": [],
    LONG_KEY: [LONG_KEY],
}


def test_topic_patterns(client, other):
    exchange = client.exchange("topic")
    queues = {pattern: client.bound(exchange, pattern) for pattern in PATTERNS}
    for key in KEYS:
        other.publish(key, exchange=exchange)
    found = {p: [each.method.routing_key for each in client.drain(q)] for p, q in queues.items()}
    assert found == PATTERNS


@pytest.mark.parametrize(
    ("arguments", "expected"),
    [
        ({"n": 1, "s": "v"}, "c"),
        ({"x-match": "any", "n": 1, "s": "v"}, "bce"),
        ({"x-match": "all"}, "abcde"),
        ({"x-match": "any"}, ""),
        ({"n": "1"}, "d"),
        ({"n": None}, "bcd"),
        ({"s": "v", "x-own": 1}, "ce"),
        ({"x-match": "all-with-x", "s": "v", "x-own": 1}, "e"),
        ({"x-match": "any-with-x", "x-own": 1}, "e"),
    ],
    ids=str,
)
def test_headers_exchange(client, other, arguments, expected):
    exchange = client.exchange("headers")
    queue = client.bound(exchange, arguments=arguments)
    sent = [None, {"n": 1}, {"n": 1, "s": "v"}, {"n": "1"}, {"s": "v", "x-own": 1}]
    for body, headers in zip("abcde", sent, strict=True):
        other.publish("", body, exchange, headers=headers)
    assert text(client.drain(queue)) == expected


def test_bindings_count_at_the_time_of_the_publish(client, other, declare):
    queue, exchange = declare(), client.exchange()
    other.publish("key", "a", exchange)
    for _ in range(2):
        client.channel.queue_bind(queue, exchange, "key")
    other.publish("key", "b", exchange)
    client.channel.queue_unbind(queue, exchange, "key", {"other": "arguments"})
    other.publish("key", "c", exchange)
    client.channel.queue_unbind(queue, exchange, "key")
    other.publish("key", "d", exchange)
    assert text(client.drain(queue)) == "bc"


def test_each_of_many_bindings_works_at_once_on_another_node(client, other):
    queue, exchange = client.queue(), client.exchange()
    for key in map(str, range(70)):
        client.channel.queue_bind(queue, exchange, key)
        other.publish(key, "a", exchange, mandatory=True)
    assert client.count(queue) == 70


def test_cycle_of_exchanges_gives_one_copy_that_names_the_first_exchange(client, other):
    exchanges = [client.exchange(kind) for kind in ("direct", "topic", "fanout")]
    for source, destination in itertools.product(exchanges, repeat=2):
        client.channel.exchange_bind(destination, source, "key")
    queue = client.bound(exchanges[2])
    other.publish("key", "a", exchanges[0])
    assert [each.method.exchange for each in client.drain(queue)] == exchanges[:1]


def test_internal_exchange_is_reached_only_through_another(client):
    outer, inner = client.exchange("fanout"), client.exchange("fanout", internal=True)
    queue = client.bound(inner)
    with client.closes_channel(403):
        client.publish("", "a", inner)
    client.channel.exchange_bind(inner, outer)
    client.publish("", "b", outer)
    client.channel.exchange_unbind(inner, outer)
    client.publish("", "c", outer)
    assert text(client.drain(queue)) == "b"


def test_recreated_exchange_has_no_bindings(client, other):
    queue = client.bound(exchange := client.exchange("fanout"))
    client.channel.exchange_delete(exchange)
    client.channel.exchange_declare(exchange, "fanout")
    other.publish("", "a", exchange)
    assert client.count(queue) == 0


def test_alternate_exchange_gets_what_matches_no_binding(client, other):
    alternate = client.exchange("fanout")
    exchange = client.exchange(arguments={"alternate-exchange": alternate})
    matched, rest = client.bound(exchange, "a"), client.bound(alternate)
    client.channel.exchange_bind(client.exchange(), exchange, "c")
    for key in "ab":
        other.publish(key, key, exchange, mandatory=True)
    with pytest.raises(UnroutableError):  # A binding matches, although it leads to no queue.
        other.publish("c", "c", exchange, mandatory=True)
    assert text(client.drain(matched)) == "a"
    assert [(each.body, each.method.exchange) for each in client.drain(rest)] == [(b"b", exchange)]


def test_mandatory_message_is_returned_before_its_confirm(client):
    for exchange in "", client.exchange(arguments={"alternate-exchange": "missing"}):
        client.publish("missing", "a", exchange)
        with pytest.raises(UnroutableError) as caught:
            client.publish("missing", "b", exchange, mandatory=True, message_id="7")
        [returned] = caught.value.messages
        assert (returned.method.reply_code, returned.method.reply_text) == (312, "NO_ROUTE")
        assert (returned.method.exchange, returned.method.routing_key) == (exchange, "missing")
        assert (returned.body, returned.properties.message_id) == (b"b", "7")


def test_cc_and_bcc_headers_add_routing_keys(client, other):
    exchange = client.exchange()
    queues = [client.bound(exchange, key) for key in "abc"]
    other.publish("a", "m", exchange, headers={"CC": ["a", "b"], "BCC": ["c"]})
    for queue in queues:
        [found] = client.drain(queue)
        assert (found.method.routing_key, found.properties.headers) == ("a", {"CC": ["a", "b"]})
