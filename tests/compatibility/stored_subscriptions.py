"""The durable subscriptions of an archive: one of JMS, and one of STOMP in each of its two styles."""

from contextlib import closing

from streamlog.protocols.amqp1.values import DescribedValue, Symbol
from tests.compatibility.amqp1_connection import connect
from tests.stomp.client import StompClient
from tests.support.simulated.amqp1_world import message

JMS_TOPIC, STOMP_TOPIC = "topic://stored.jms", "/topic/stored.stomp"
SELECTOR = {
    Symbol("jms-selector"): DescribedValue(Symbol("apache.org:selector-filter:string"), "size > 1")
}
STYLES = (
    {"durable": "true", "auto_delete": "false"},
    {"durable_subscription_name": "named", "selector": "kind = 'wanted'"},
)


def _jms_subscription(connection):
    return connection.receiver(JMS_TOPIC, "durable", durable=2, filter=SELECTOR)


def _stomp(cluster):
    return closing(StompClient(cluster.listeners["stomp"][1], client_id="archive"))


def fill_subscriptions(cluster):
    """Leave the subscriptions without subscribers, and with waiting messages."""
    with connect(cluster.amqp[1]) as jms:
        jms.detach(_jms_subscription(jms), closed=False)
        for size in (1, 2):
            jms.send(JMS_TOPIC, message(f"size {size}", {"size": size}))
    for style in STYLES:
        with _stomp(cluster) as stomp:
            stomp.subscribe(STOMP_TOPIC, ack="client-individual", **style)
            stomp.settle(stomp.send(STOMP_TOPIC, "done", kind="wanted").receive())
            stomp.do("disconnect")
    with _stomp(cluster) as stomp:
        stomp.send(STOMP_TOPIC, " a", kind="other").send(STOMP_TOPIC, " b", kind="wanted")


def check_subscriptions(cluster):
    """The stored subscriptions also select from messages that arrive before their subscribers."""
    with connect(cluster.amqp[1]) as jms:
        for size in (0, 3):
            jms.send(JMS_TOPIC, message(f"size {size}", {"size": size}))
        assert jms.receive(_jms_subscription(jms), 2) == ["size 2", "size 3"]
    with _stomp(cluster) as stomp:
        stomp.send(STOMP_TOPIC, " c", kind="other").send(STOMP_TOPIC, " d", kind="wanted")
    for style, expected in zip(STYLES, ("done a b c d", " b d"), strict=True):
        with _stomp(cluster) as stomp:
            assert stomp.subscribe(STOMP_TOPIC, **style).texts(len(expected.split())) == expected
