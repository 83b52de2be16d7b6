"""Drives the hub of a MessagingWorld, as MQTT's adapter would."""

from functools import partial

from streamlog.messaging.session import ConnectOptions, LastWill, SubscribeOptions
from streamlog.model.messaging.envelope import Envelope


def envelope(key, qos=1, **properties):
    return Envelope("amq.topic", key, {"qos": qos, **properties})


def will(key="status", delay_s=0, **properties):
    return LastWill(envelope(key, **properties), b"gone", delay_s)


def hub_node(world, hub=0):
    """Return the number of the node that runs a hub."""

    def leading():
        alive = [n for n in range(1, len(world.cluster.addresses) + 1) if world.node(n).life]
        return [n for n in alive if hub in world.parts(n).messaging.core.hub_runner.hubs]

    world.wait(lambda: len(leading()) == 1)
    return leading()[0]


def home_of(world, name="d", user="admin", vhost="/"):
    """Return the hub of a session. A first client makes the cluster spread its sessions."""
    directory = world.parts(1).messaging.core.hub_clients.directory
    if len(directory.hub_numbers) == 1:
        Device(world, "first", expiry_s=0).drop()
    return directory.home_hub_of(vhost, user, name)


def hub_state(world, hub=0):
    return world.parts(hub_node(world, hub)).messaging.core.hub_runner.hubs[hub].state


class Device:
    """A connected client. Its session is persistent unless `expiry_s` is 0."""

    def __init__(self, world, name="d", node=1, user="admin", vhost="/", **terms):
        self.world, self.do, self.outcomes, self.ended = world, partial(world.on, node), [], []
        core, call = world.parts(node).messaging, world.caller(node, user)
        self.session = self.do(
            core.open_session, call, vhost, {}, lambda e: self.ended.append(e.reason.name)
        )
        wishes = ConnectOptions(clean_start=False, expiry_s=1_000)._replace(**terms)
        self.client = self.do(self.session.connect_to_hub, name, self, wishes)

    def subscribe(self, pattern="a", qos=1, **options):
        (refusal,) = self.do(self.client.subscribe, [SubscribeOptions(pattern, qos=qos, **options)])
        return refusal.reason.name if refusal else "OK"

    def send(self, *bodies, key="a", qos=1, first_id=1, **properties):
        """Publish without waiting. Messages with QoS 2 get consecutive packet ids."""
        sent = envelope(key, qos, **properties)

        async def work():
            await self.session.flow.wait_until_may_publish()
            for packet_id, body in enumerate(bodies, first_id):
                if qos == 2:
                    self.client.publish_exactly_once(
                        packet_id, sent, body, partial(self.on_confirmed, [0])
                    )
                else:
                    self.client.publisher.publish(sent, body)

        self.outcomes = []
        self.do(work)

    def publish(self, *bodies, **options):
        """Publish, and return "OK" or the reason of the refusal for each message."""
        self.send(*bodies, **options)
        self.world.wait(lambda: len(self.outcomes) == len(bodies))
        return self.outcomes

    def step(self, method, packet_id):
        """Call `release` or `mark_received`, and return its answer."""
        answers = list[bool]()
        self.do(getattr(self.client, method), packet_id, answers.append)
        self.world.wait(lambda: bool(answers))
        return answers[0]

    def take(self, seconds=0.2):
        """Let time pass, and return the deliveries without acknowledging them."""
        self.world.run(seconds)
        return self.do(lambda: list(iter(self.client.take_delivery, None)))

    def drain(self, seconds=0.2):
        """Acknowledge all deliveries, and return their bodies."""
        bodies = []
        while taken := self.take(seconds):
            for each in taken:
                bodies += [each.message.body] if each.message else []
                if each.qos == 2:
                    self.step("mark_received", each.packet_id)
                self.do(self.client.acknowledge, each.packet_id, each.qos)
        return bodies

    def drop(self):
        self.do(self.session.close)
        self.world.run(0.1)

    def on_confirmed(self, numbers, refusal):
        self.outcomes += [refusal.reason.name if refusal else "OK"] * len(numbers)

    def on_deliveries_ready(self):
        pass

    def on_ending(self):
        pass
