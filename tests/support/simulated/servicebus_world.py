"""Secured nodes in virtual time, and connections that speak to them as Azure's SDKs do."""

from uuid import UUID

from streamlog.model.messaging.entities import dead_letter_queue_name, default_entity_arguments
from streamlog.protocols.amqp1.sections import APPLICATION_PROPERTIES, DATA
from streamlog.protocols.amqp1.values import DescribedValue, array_of, encode
from streamlog.protocols.servicebus.messages import BATCH_FORMAT
from tests.support.simulated.amqp1_world import Amqp1World, Peer, message, summary


def batch(messages):
    return b"".join(encode(DescribedValue(DATA, each)) for each in messages)


def tokens(*received):
    return array_of(UUID, [UUID(bytes_le=each.delivery_tag) for each in received])


class BusPeer(Peer):
    method = "/SERVICEBUS/Connection"

    def __init__(self, world, node):
        super().__init__(world, node)
        self.pairs = {}

    def request(self, address, operation, body):
        """Return the status of the response as text, and keep its body in `result`."""
        if address not in self.pairs:
            self.pairs[address] = self.sender(address), self.receiver(address, 10_000)
        asking, hearing = self.pairs[address]
        if (got := self.send(asking, body, {"operation": operation}, message_id="7")) != "accepted":
            return got
        self._world.wait(lambda: self.reader.done() or hearing in [e.handle for e in self.messages])
        for response in [each for each in self.messages if each.handle == hearing]:
            self.messages.remove(response)
            assert response.parts.properties.correlation_id == "7"
            self.result = response.body
            return " ".join(map(str, response.parts.map_sections[APPLICATION_PROPERTIES].values()))
        return summary(self.next())

    def put_token(self, token):
        return self.request("$cbs", "put-token", token)

    def manage(self, operation, entity="q", **arguments):
        body = {name.replace("_", "-"): each for name, each in arguments.items()}
        return self.request(f"{entity}/$management", f"com.microsoft:{operation}", body)

    def send_batch(self, handle, *messages):
        data = batch(each if isinstance(each, bytes) else message(each) for each in messages)
        return summary(self.transfer(handle, data, message_format=BATCH_FORMAT).next().state)

    def finish(self, received, outcome="accepted", **fields):
        """Settle one message, and return the summary of the node's answer."""
        return summary(self.settle([received], outcome, settled=False, **fields).next().state)


class ServiceBusWorld(Amqp1World):
    protocol, peer_class = "servicebus-tls", BusPeer

    def entity(self, name="q", **arguments):
        given = {"x-" + key.replace("_", "-"): each for key, each in arguments.items()}
        (client := self.connect()).declare_queue(dead_letter_queue_name(name))
        client.declare_queue(name, arguments=default_entity_arguments(name) | given)
        return self

    def stranger(self, node=1, **fields):
        """Return an open connection that has not sent a token."""
        peer = self.peer(node)
        assert peer.log_in("", mechanism="MSSBCBS") == 0
        return peer.open(**fields)

    def bus(self, key=None, node=1, **fields):
        """Return a connection that has sent an API key, by default the admin's."""
        peer = self.stranger(node, **fields)
        assert peer.put_token(key or self.admin) == "200 OK"
        return peer
