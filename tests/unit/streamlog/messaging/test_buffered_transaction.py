"""A buffered transaction checks its messages, stores them, and then acknowledges."""

import pytest

from streamlog.model.messaging.envelope import Envelope
from streamlog.model.shares import SharedLimit
from streamlog.protocols.messaging.resources import ConnectionMemory
from streamlog.protocols.messaging.transaction import BufferedTransaction
from tests.support.simulated.messaging_world import reason_of

pytestmark = pytest.mark.usefixtures("shared_cluster")


@pytest.fixture
def transaction(client):
    """A transaction that acknowledges a message of the queue q, and sends another to it."""
    client.do(client.session.declare_queue, "q")
    client.publish(b"in")
    transaction = BufferedTransaction(client.channel, ConnectionMemory(SharedLimit(2_000), ""))
    transaction.add_outcome([client.do(client.channel.get, "q").number], "acknowledged")
    transaction.add_message(Envelope("", "q"), b"out")
    yield transaction
    vars(transaction).clear()  # pytest keeps the object, which must not keep the nodes.


def test_nothing_happens_before_the_commit_which_frees_the_memory(client, transaction):
    large = Envelope("", "q"), bytes(1_600)
    assert reason_of(transaction.add_message, *large) == "QUOTA_EXCEEDED"
    assert client.drain("q") == []
    client.do(transaction.commit)
    assert (client.drain("q"), client.channel.unsettled) == ([b"out"], {})
    transaction.add_message(*large)


def test_all_messages_are_checked_before_any_is_stored(client, transaction):
    assert reason_of(transaction.add_message, Envelope("x"), b"") == "UNKNOWN_EXCHANGE"
    client.do(client.session.declare_exchange, "x", "fanout")
    transaction.add_message(Envelope("x"), b"")
    client.do(client.session.delete_exchange, "x")
    assert reason_of(client.do, transaction.commit) == "UNKNOWN_EXCHANGE"
    client.world.run(1)
    assert client.drain("q") == []


def test_a_refused_message_prevents_the_acknowledgements(client, transaction):
    arguments = {"x-max-length": 0, "x-overflow": "reject-publish"}
    client.do(client.session.declare_queue, "full", arguments=arguments)
    transaction.add_message(Envelope("", "full"), b"")
    assert reason_of(client.do, transaction.commit) == "QUEUE_FULL"
    assert client.channel.unsettled
