"""The workloads of the protocols that message brokers speak."""

import socket
import threading
import time
from contextlib import closing, contextmanager, suppress
from itertools import count
from uuid import uuid4

import pika
from paho.mqtt.client import Client
from paho.mqtt.enums import CallbackAPIVersion
from redis import Redis
from redis.backoff import NoBackoff
from redis.retry import Retry

from streamlog.client.sync import Admin
from tests.compatibility.amqp1_connection import connect
from tests.servicebus.entities import create, entity
from tests.soak.traffic import Workload, body, number_in
from tests.stomp.client import StompClient
from tests.support.patience import PATIENT
from tests.support.simulated.amqp1_world import message

TIMEOUT_S = 30


class Amqp(Workload):
    def prepare(self):
        with self.channel(1) as channel:
            channel.queue_declare(self.name, durable=True)

    @contextmanager
    def channel(self, node):
        url = f"{self.cluster.amqp_urls[node]}/?heartbeat=10&stack_timeout={TIMEOUT_S}"
        with pika.BlockingConnection(pika.URLParameters(url)) as connection:
            yield connection.channel()

    @contextmanager
    def sending(self, node, suffix=""):
        with self.channel(node) as channel:
            channel.confirm_delivery()
            yield lambda n: channel.basic_publish("", self.name + suffix, body(n), mandatory=True)

    @contextmanager
    def receiving(self, node):
        with self.channel(node) as channel:
            channel.basic_qos(prefetch_count=20)
            deliveries = channel.consume(self.name, inactivity_timeout=1)

            def take():
                method, _, data = next(deliveries)
                if method:
                    yield from self.numbers(data)
                    channel.basic_ack(method.delivery_tag)

            yield take

    def numbers(self, data):
        return [number_in(data)]


class AmqpDeadLetters(Amqp):
    is_ordered = False

    def prepare(self):
        super().prepare()
        onward = {"x-dead-letter-exchange": "", "x-dead-letter-routing-key": self.name}
        with self.channel(1) as channel:
            arguments = {"x-message-ttl": 300, **onward}
            channel.queue_declare(f"{self.name}-in", durable=True, arguments=arguments)

    def sending(self, node, suffix="-in"):
        return super().sending(node, suffix)


class AmqpTransactions(Amqp):
    """A worker moves each message in a transaction, and marks the attempt. Only one may count."""

    is_once, is_ordered, roles = True, False, ("working",)

    def prepare(self):
        super().prepare()
        self._seen = set()
        with self.channel(1) as channel:
            channel.queue_declare(f"{self.name}-in", durable=True)

    def sending(self, node, suffix="-in"):
        return super().sending(node, suffix)

    @contextmanager
    def working(self, node):
        with self.channel(node) as channel:
            channel.basic_qos(prefetch_count=5)
            channel.tx_select()
            deliveries = channel.consume(f"{self.name}-in", inactivity_timeout=1)

            def work():
                method, _, data = next(deliveries)
                if method:
                    channel.basic_publish("", self.name, f"{number_in(data)} {uuid4()}")
                    channel.basic_ack(method.delivery_tag)
                    channel.tx_commit()
                return ()

            yield work

    def numbers(self, data):
        is_new = data not in self._seen
        self._seen.add(data)
        return [number_in(data)] * is_new


class Stomp(Workload):
    def client(self, node):
        return closing(StompClient(self.cluster.listeners["stomp"][node]))

    @contextmanager
    def sending(self, node):
        with self.client(node) as stomp:
            yield lambda number: stomp.send(f"/queue/{self.name}", body(number))

    @contextmanager
    def receiving(self, node):
        with self.client(node) as stomp:
            stomp.subscribe(f"/queue/{self.name}", ack="client-individual")

            def take():
                yield number_in((frame := stomp.receive()).body)
                stomp.settle(frame)

            yield take


class Jms(Workload):
    listener, address = "amqp", "queue://Jms"

    @contextmanager
    def connection(self, node):
        with connect(self.cluster.listeners[self.listener][node]) as connection:
            yield connection

    @contextmanager
    def sending(self, node):
        with self.connection(node) as connection:
            handle = connection.sender(self.address)
            yield lambda number: connection.transfer(handle, message(body(number)))

    @contextmanager
    def receiving(self, node):
        with self.connection(node) as connection:
            handle = connection.receiver(self.address)
            yield lambda: map(number_in, connection.accepting(handle))


class ServiceBus(Jms):
    listener, address, is_ordered = "servicebus", "bus", False

    def prepare(self):
        create(self.cluster, entity(self.address, LockDuration="PT20S", MaxDeliveryCount=1_000))

    @contextmanager
    def connection(self, node):
        with super().connection(node) as connection:
            replies = connection.receiver("$cbs")
            token = {"operation": "put-token", "type": "jwt", "name": "sb://localhost/"}
            connection.send("$cbs", message("dummy", token, message_id="1", reply_to="$cbs"))
            connection.receive(replies, 1)
            yield connection


class Mqtt(Workload):
    """Paho keeps the state of both sessions, as QoS 2 requires, and moves to another node by itself."""

    qos, size_bytes = 1, 200

    def prepare(self):
        self._publisher, self._subscriber = self._client("publisher"), self._client("subscriber")
        self._subscriber.on_message = lambda _, __, m: self.arrived.append(number_in(m.payload))
        subscribed = threading.Event()
        self._subscriber.on_subscribe = lambda *_: subscribed.set()
        while not self._subscriber.is_connected():
            time.sleep(0.1)
        self._subscriber.subscribe(self.name, self.qos)
        assert subscribed.wait(TIMEOUT_S)

    def _client(self, role):
        client = Client(CallbackAPIVersion.VERSION2, f"{self.name}-{role}", clean_session=False)
        addresses, turns = list(self.cluster.listeners["mqtt"].values()), count()

        def choose_node(*_):
            host, port = addresses[next(turns) % len(addresses)].split(":")
            client._host, client._port = host, int(port)  # Its setters refuse while it reconnects.

        client.on_pre_connect = choose_node
        client.reconnect_delay_set(1, 1)
        client.connect_async("127.0.0.1", int(addresses[0].split(":")[1]), keepalive=5)
        client.loop_start()
        self.stack.callback(client.disconnect)
        return client

    @contextmanager
    def sending(self, _node):
        done = threading.Semaphore(0)
        self._publisher.on_publish = lambda *_: done.release()

        def send(number):
            self._publisher.publish(self.name, body(number, self.size_bytes), self.qos)
            done.acquire()

        yield send

    @contextmanager
    def receiving(self, _node):
        yield lambda: () * self.ends.wait(1)


class MqttOnce(Mqtt):
    qos, is_once = 2, True


class MqttBacklog(Mqtt):
    """The subscriber stays away until its messages have gone to the disk."""

    size_bytes = 30_000

    @contextmanager
    def receiving(self, _node):
        def leave_and_return():
            if not self.stops_sending.wait(10):
                self._subscriber.disconnect()
                self._subscriber.loop_stop()
                self.stops_sending.wait(25)
                self._subscriber.connect_async(self._subscriber.host, self._subscriber.port, 5)
                self._subscriber.loop_start()
            time.sleep(1)
            return ()

        yield leave_and_return


class RedisStream(Workload):
    def prepare(self):
        with self.client(1) as redis:
            redis.xgroup_create(self.name, "g", "0", mkstream=True)

    def client(self, node):
        options = {"protocol": 2, "socket_timeout": TIMEOUT_S, "retry": Retry(NoBackoff(), 0)}
        return Redis.from_url(self.cluster.urls("redis")[node], **options)

    @contextmanager
    def sending(self, node):
        with self.client(node) as redis:
            yield lambda number: redis.xadd(self.name, {"n": body(number)}, maxlen=2_000)

    @contextmanager
    def receiving(self, node):
        with self.client(node) as redis:

            def take():
                for position in ("0", ">"):
                    found = redis.xreadgroup("g", "c", {self.name: position}, count=500, block=500)
                    for entry, fields in found[0][1] if found else ():
                        yield number_in(fields[b"n"])
                        redis.xack(self.name, "g", entry)

            yield take


class RedisList(RedisStream):
    """A pop whose reply is lost loses its element, as in Redis. Nothing else may be lost."""

    is_ordered = False

    def prepare(self):
        pass

    @contextmanager
    def sending(self, node):
        with self.client(node) as redis:
            yield lambda number: redis.lpush(self.name, body(number))

    @contextmanager
    def receiving(self, node):
        with self.client(node) as redis:

            def take():
                if popped := redis.brpop(self.name, timeout=1):
                    yield number_in(popped[1])

            yield take

    def missing(self):
        failed_pops = sum(n for why, n in list(self.failures.items()) if "receiving" in why)
        return super().missing()[failed_pops:]


class Nats(Amqp):
    """NATS's own subscribers are promised nothing, but PONG confirms what bound queues have stored."""

    def prepare(self):
        super().prepare()
        with Admin(self.cluster.bootstrap, policy=PATIENT) as admin:
            admin.declare_binding("amq.topic", self.name, key=self.name)

    @contextmanager
    def sending(self, node, suffix=""):
        address = self.cluster.listeners["nats"][node].split(":")
        with socket.create_connection(address, TIMEOUT_S) as plain, plain.makefile("rb") as lines:
            lines.readline()
            plain.sendall(b'CONNECT {"verbose": false}\r\n')

            def send(number):
                data = body(number)
                plain.sendall(f"PUB {self.name} {len(data)}\r\n{data}\r\nPING\r\n".encode())
                while (line := lines.readline()) == b"PING\r\n" or line.startswith(b"INFO"):
                    with suppress(OSError):
                        plain.sendall(b"PONG\r\n" * (line == b"PING\r\n"))
                assert line == b"PONG\r\n", line

            yield send


WORKLOADS = (
    *(Amqp, AmqpDeadLetters, AmqpTransactions, Stomp, Jms, ServiceBus),
    *(Mqtt, MqttOnce, MqttBacklog, RedisStream, RedisList, Nats),
)
