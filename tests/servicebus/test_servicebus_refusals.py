"""Mistakes raise the client's own exceptions, and unsupported features are refused by name.

The exceptions follow the section "Common Exceptions" of the README of azure-servicebus.
"""

from contextlib import closing
from http.client import HTTPConnection

import pytest
from azure.servicebus import ServiceBusMessage
from azure.servicebus.exceptions import (
    MessageSizeExceededError,
    MessagingEntityNotFoundError,
    ServiceBusError,
)

from streamlog.client.sync import Client
from tests.servicebus.client import messages, remaining, send, take
from tests.servicebus.entities import apply, create, entity, sql, topic
from tests.support.brokers import WAIT_S
from tests.support.patience import PATIENT


@pytest.mark.exhaustive
def test_using_an_entity_does_not_create_it(bus, name):
    with pytest.raises(MessagingEntityNotFoundError, match=name):
        send(bus, name, messages("a"))
    with pytest.raises(MessagingEntityNotFoundError, match=name):
        take(bus.get_queue_receiver(name))


def test_deferral_is_refused_and_the_message_stays(bus, queue):
    send(bus, queue, messages("a"))
    [message] = take(receiver := bus.get_queue_receiver(queue))
    with pytest.raises(ServiceBusError, match=r"(?i)defer"):
        receiver.defer_message(message)
    receiver = bus.get_queue_receiver(queue)
    assert remaining(receiver) == "a"
    with pytest.raises(ServiceBusError, match=r"(?i)defer"):
        receiver.receive_deferred_messages(1)


@pytest.mark.exhaustive
def test_entities_refuse_the_wrong_direction(cluster, bus, name):
    create(cluster, topic(name, entity("all")), entity(f"{name}-queue"))
    for path in f"{name}/Subscriptions/all", f"{name}-queue/$DeadLetterQueue":
        with pytest.raises(ServiceBusError, match=name):
            send(bus, path, messages("a"))
    with pytest.raises(ServiceBusError, match=name):
        take(bus.get_queue_receiver(name))


@pytest.mark.exhaustive
def test_a_queue_with_sessions_refuses_clients_without_one(bus, session_queue):
    with pytest.raises(ServiceBusError, match=r"(?i)session"):
        send(bus, session_queue, messages("a", session_id="ann") + messages("b"))
    with pytest.raises(ServiceBusError, match=r"(?i)session"):
        take(bus.get_queue_receiver(session_queue))
    assert remaining(bus.get_queue_receiver(session_queue, session_id="ann")) == ""


@pytest.mark.exhaustive
def test_a_queue_without_sessions_refuses_a_session_receiver(bus, queue):
    with pytest.raises(ServiceBusError, match=r"(?i)session"):
        take(bus.get_queue_receiver(queue, session_id="ann"))


@pytest.mark.exhaustive
def test_an_oversized_message_is_refused(bus, queue):
    with pytest.raises(MessageSizeExceededError):
        send(bus, queue, ServiceBusMessage(bytes(20 << 20)))
    assert remaining(bus.get_queue_receiver(queue)) == ""


def test_a_request_of_the_administration_api_is_told_what_to_use(cluster, name):
    with closing(HTTPConnection(cluster.listeners["servicebus"][1], timeout=WAIT_S)) as http:
        http.request("GET", f"/{name}?api-version=2024-05")
        response = http.getresponse()
        assert response.status >= 400
        assert b"servicebus apply" in response.read()


UNSUPPORTED = {
    "ForwardTo": entity("refused", ForwardTo="elsewhere"),
    "RequiresDuplicateDetection": entity("refused", RequiresDuplicateDetection=True),
    "Action": topic("refused", entity("s", sql("1=1") | {"Action": {"SqlExpression": "SET a=1"}})),
    "sys.Colour": topic("refused", entity("s", sql("sys.Colour = 'red'"))),
}


@pytest.mark.parametrize("word", UNSUPPORTED)
def test_a_configuration_with_an_unsupported_feature_creates_nothing(cluster, name, word):
    done = apply(cluster, entity(name), UNSUPPORTED[word])
    assert done.returncode != 0
    assert word.lower() in done.stderr.lower()
    with Client(cluster.bootstrap, policy=PATIENT) as client:
        assert client.admin().list_messaging_queues(name=name) == []
