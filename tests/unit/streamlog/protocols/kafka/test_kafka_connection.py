"""Order, limits and logins of a connection. Produce and Fetch only take the time and the bytes that
their requests say, so that a test decides what is open when."""

import asyncio
from dataclasses import replace

import pytest

from jepsen_like.kafka_wire import request_frame
from jepsen_like.sim.ports.scheduler import silence
from streamlog.access import login
from streamlog.access.ports import JwtClaims, KeysUnavailable
from streamlog.model.access import scram
from streamlog.model.access.entries import Quota, User
from streamlog.model.settings.address import KAFKA_TLS
from streamlog.node.calls import CallMeterAndLimiter
from streamlog.protocols.kafka import connection, service
from streamlog.protocols.kafka.api import CloseConnection, DeferredResponse, KafkaApi
from streamlog.protocols.kafka.errors import ErrorCode, kafka_error_code
from streamlog.protocols.kafka.messages.api_versions import ApiVersionsRequest
from streamlog.protocols.kafka.messages.fetch import (
    FetchableTopicResponse,
    FetchRequest,
    FetchResponse,
    PartitionData,
)
from streamlog.protocols.kafka.messages.heartbeat import HeartbeatRequest, HeartbeatResponse
from streamlog.protocols.kafka.messages.produce import (
    PartitionProduceData,
    ProduceRequest,
    ProduceResponse,
    TopicProduceData,
)
from streamlog.protocols.kafka.messages.sasl_authenticate import SaslAuthenticateRequest
from streamlog.protocols.kafka.messages.sasl_handshake import SaslHandshakeRequest
from streamlog.v1.admin_service_pb2 import CreateTopicRequest, CreateTopicResponse
from tests.support.simulated.closed_world import PASSWORD, salted
from tests.support.simulated.kafka_world import ClosedKafkaWorld, KafkaWorld

FAILED = ErrorCode.SASL_AUTHENTICATION_FAILED


class TlsWorld(ClosedKafkaWorld):
    protocol = KAFKA_TLS

    def configured(self, number, config):
        return super().configured(number, replace(config, tls_cert_file="c", tls_key_file="k"))


def produce(wait_ms=0, size=0, acks=1):
    data = TopicProduceData("t", [PartitionProduceData(0, bytes(size))])
    return ProduceRequest(acks=acks, timeout_ms=wait_ms, topic_data=[data])


class Delayed(DeferredResponse):
    """Is complete after the request's `timeout_ms`."""

    def __init__(self, body):
        super().__init__()
        self.acks = body.acks
        asyncio.get_running_loop().call_later(body.timeout_ms / 1_000, self.mark_complete)

    def response(self):
        if self.acks > 1:
            raise CloseConnection("acks")
        return ProduceResponse() if self.acks else None


@pytest.fixture
def begun(monkeypatch):
    """Who made the requests that reached their handlers."""
    callers = []

    async def produced(request):
        callers.append(request.call.principal.name)
        return Delayed(request.body)

    async def fetched(request):
        callers.append(request.call.principal.name)
        await asyncio.sleep(request.body.max_wait_ms / 1_000)
        data = PartitionData(records=bytes(request.body.min_bytes))
        return FetchResponse(responses=[FetchableTopicResponse("t", partitions=[data])])

    apis = [KafkaApi(ProduceRequest, produced), KafkaApi(FetchRequest, fetched)]
    monkeypatch.setattr(service, "record_apis", lambda _: apis)
    return callers


@pytest.fixture
def make(begun):
    worlds = []

    def made(kind=TlsWorld, **settings):
        worlds.append(kind(nodes=1, **settings))
        return worlds[-1]

    with silence():
        yield made
        for world in worlds:
            world.dispose()


def reasons(caplog):
    return [each.reason for each in caplog.records if each.msg == "kafka_connection_closed"]


def log_in(client, mechanism, user, password=PASSWORD):
    if mechanism == "PLAIN":
        return client.sasl(mechanism, f"\0{user}\0{password}".encode())
    exchange = scram.ScramClient(mechanism, user, b"nonce")
    challenge = exchange.read_challenge(client.sasl(mechanism, exchange.first_message).auth_bytes)
    return client.ask(
        SaslAuthenticateRequest(exchange.final_message(salted(mechanism, password, *challenge)))
    )


def test_produce_requests_overlap_and_are_answered_in_order(make, begun):
    world = make(KafkaWorld)
    client = world.kafka()
    for body in (produce(2_000), produce(acks=0), produce(), FetchRequest()):
        client.send(body)
    world.run(1)
    assert (len(begun), client.answers) == (3, [])
    assert [type(client.answer()) for _ in range(3)] == [ProduceResponse] * 2 + [FetchResponse]
    calls = world.node(1).life.node.counters.calls
    assert (
        calls.unary["Kafka/Produce"].ended_calls,
        calls.streams["Kafka/Connection"].open_calls,
    ) == (3, 1)
    client.send(produce(1_000, acks=2))
    assert client.ask(produce()) is None


def test_a_request_times_out_by_its_own_limit_and_in_its_turn(make, monkeypatch):
    """The connection's one timer was set for an earlier request, whose limit is longer."""

    async def produced(request):
        response = Delayed(produce(10**6 if request.body.acks < 0 else 10))
        response.timeout_ms = request.body.timeout_ms
        return response

    monkeypatch.setattr(service, "record_apis", lambda _: [KafkaApi(ProduceRequest, produced)])
    world = make(KafkaWorld)
    client, began_s = world.kafka(), world.scheduler.now
    assert client.ask(produce(30_000))
    for timeout_ms in (2_000, 1_000, 4_000):
        client.send(produce(timeout_ms, acks=-1))
    waits = [client.answer() and round(world.scheduler.now - began_s) for _ in range(3)]
    assert waits == [2, 2, 4]


def test_the_requests_of_a_closed_connection_end(make):
    world = make(KafkaWorld)
    client = world.kafka()
    for _ in range(3):
        client.send(produce(5_000))
    world.run(1)
    calls = world.node(1).life.node.counters.calls.unary["Kafka/Produce"]
    assert calls.open_calls == 3
    client.close()
    world.run(1)
    assert (calls.open_calls, calls.ended_calls) == (0, 3)
    world.run(5)
    assert (calls.open_calls, calls.ended_calls) == (0, 3)


@pytest.mark.parametrize(("size", "count"), [(0, connection.OPEN_REQUESTS_MAX), (5 << 20, 3)])
def test_open_requests_are_bounded(make, begun, size, count):
    world = make(KafkaWorld, connection_inflight_bytes=16 << 20, message_bytes=8 << 20)
    client = world.kafka()
    for _ in range(count + 1):
        client.send(produce(10_000, size))
    world.run(3)
    assert count - 1 <= len(begun) <= count
    assert all(client.answer() for _ in range(count + 1))


def test_bad_frames_close_only_their_connection(make, caplog):
    world = make(KafkaWorld, message_bytes=64 << 10)
    other = world.kafka()
    for words, frame in {
        "malformed Produce": b"",
        "key 999": (999).to_bytes(2),
        "version 14; 0 to 13": request_frame(produce(), 14, 0, b""),
        "message.bytes": request_frame(produce(size=128 << 10), 9, 0, b""),
        "at most 65536": request_frame(SaslAuthenticateRequest(bytes(64 << 10)), 2, 0, b""),
    }.items():
        for client in (world.kafka(), world.kafka()):
            client.send_frame(frame)
            assert client.answer() is None
        assert sum(words in each for each in reasons(caplog)) == 1, words
    assert other.ask(ApiVersionsRequest(), 99).error_code == ErrorCode.UNSUPPORTED_VERSION


def test_a_large_request_is_held_only_while_nobody_waits(make):
    world = make(KafkaWorld, node_inflight_bytes=1 << 20)
    holder, other = world.kafka(), world.kafka()
    holder.send_frame(request_frame(FetchRequest(max_wait_ms=10**6), 12, 0, b"") + bytes(1 << 20))
    assert other.ask(produce())
    world.run(15)
    assert not holder.closed
    assert other.ask(produce(size=100_000))
    assert holder.answer() is None


def stalled_sockets(initialize):
    """The client takes no large answer, so that its socket stays full."""

    def initialized(frames, stream):
        initialize(frames, stream)
        frames.send = lambda *data: (
            asyncio.Event().wait() if b"".join(data)[50_000:] else stream.send(*data)
        )

    return initialized


def test_answers_that_wait_do_not_hold_up_the_fetches_of_other_users(make, monkeypatch):
    monkeypatch.setattr(service, "UNREAD_RESPONSE_BYTES_MAX", 70_000)
    frames = service._MessageFramedStream
    monkeypatch.setattr(frames, "__init__", stalled_sockets(frames.__init__))
    world = make()
    stalled = world.kafka(token=world.user("ann"))
    stalled.send(FetchRequest(min_bytes=100_000))
    world.run(2)
    assert world.kafka(token=world.admin).ask(FetchRequest())
    assert (stalled.answers, stalled.closed) == ([], False)


def test_idle_connections_are_closed(make, monkeypatch):
    monkeypatch.setattr(connection, "IDLE_TIMEOUT_MS", 3_000)
    client = make(KafkaWorld).kafka()
    assert client.ask(FetchRequest(max_wait_ms=6_000))
    assert client.answer() is None


@pytest.mark.parametrize("mechanism", ["PLAIN", *scram.MECHANISMS])
def test_passwords(make, begun, mechanism):
    """A wrong password and an unknown user look alike; a deleted user loses its connections."""
    world = make()
    world.user("ann")
    refusals = []
    for user, password in (("ann", "wrong"), ("nobody", PASSWORD)):
        client, began_s = world.kafka(), world.scheduler.now
        refusals.append(log_in(client, mechanism, user, password))
        assert world.scheduler.now - began_s > 0.1
        assert client.ask(ApiVersionsRequest()) is None
    assert refusals == [replace(refusals[0], error_code=FAILED)] * 2
    assert [each.get("principal") for each in world.events("login_refused")] == ["User:ann", None]
    client = world.kafka()
    assert log_in(client, mechanism, "ann").error_code == 0
    assert world.events("login")[-1]["mechanism"] == mechanism
    assert client.ask(produce())
    assert begun == ["ann"]
    world.alter(remove=[User("ann")])
    assert client.answer() is None


def test_plain_takes_api_keys_and_nobody_acts_as_another(make):
    world = make()
    assert log_in(world.kafka(), "PLAIN", "any", world.admin).error_code == 0
    assert log_in(world.kafka(), "PLAIN", "admin", world.admin + "x").error_code == FAILED
    for name, code in (("admin", 0), ("ann", FAILED)):
        assert world.kafka().sasl("PLAIN", f"{name}\0admin\0{PASSWORD}".encode()).error_code == code
    assert world.kafka(token=world.user("ann")).bearer(world.admin).error_code == FAILED


def test_logins_of_an_address_take_turns(make, monkeypatch):
    world = make()
    monkeypatch.setattr(login, "LOGINS_PER_ADDRESS_MAX", 1)
    monkeypatch.setattr(login, "FAILURE_PAUSE_MS", 1_000)
    began_s = world.scheduler.now
    assert [world.kafka().bearer("wrong").error_code for _ in range(3)] == [FAILED] * 3
    assert world.scheduler.now - began_s > 2


@pytest.mark.parametrize("is_local", [True, False])
def test_plain_works_without_tls_only_on_loopback(make, monkeypatch, is_local):
    world = make(ClosedKafkaWorld, loopback_passwords=True)
    monkeypatch.setattr("streamlog.model.settings.node.is_loopback", lambda _: is_local)
    assert ("PLAIN" in world.kafka().ask(SaslHandshakeRequest("PLAIN")).mechanisms) == is_local
    assert not is_local or log_in(world.kafka(), "PLAIN", "admin").error_code == 0


def test_nothing_is_served_before_or_within_a_login(make, begun):
    world = make(ClosedKafkaWorld)
    assert world.kafka().ask(produce()) is None
    assert world.kafka().ask(SaslAuthenticateRequest()).error_code == ErrorCode.ILLEGAL_SASL_STATE
    client = world.kafka()
    assert (
        client.ask(SaslHandshakeRequest("PLAIN")).error_code == ErrorCode.UNSUPPORTED_SASL_MECHANISM
    )
    client = world.kafka(token=world.admin)
    client.ask(SaslHandshakeRequest(scram.SHA_256))
    assert client.ask(produce()) is None
    assert begun == []


def test_a_request_is_under_its_rule_and_those_of_its_native_calls(make, monkeypatch):
    async def create(request):
        wanted = CreateTopicRequest(name=request.body.member_id, partition_count=1)
        await request.call_native("CreateTopic", wanted, CreateTopicResponse)
        return HeartbeatResponse()

    api = KafkaApi(
        HeartbeatRequest, create, lambda _, error: HeartbeatResponse(0, kafka_error_code(error))
    )
    monkeypatch.setattr(service, "group_apis", lambda *_: [api])
    world = make()
    client = world.kafka(token=world.user("ann", "READ group g", "CREATE topic t"))
    for group, topic, code in (
        ("other", "t", ErrorCode.GROUP_AUTHORIZATION_FAILED),
        ("g", "other", ErrorCode.TOPIC_AUTHORIZATION_FAILED),
        ("g", "t", ErrorCode.NONE),
    ):
        assert client.ask(HeartbeatRequest(group, 0, topic)).error_code == code
    change = world.events("change")[-1]
    assert (change["principal"], change["listener"]) == ("User:ann", "kafka")


def test_an_api_without_a_rule_is_a_defect(make, monkeypatch):
    world = make(KafkaWorld)
    monkeypatch.setattr(service, "KAFKA_RULES", {})
    with pytest.raises(Exception, match="an API has no rule"):
        world.complete(
            world.node(1).life.node._serve_kafka([], world.parts(1), CallMeterAndLimiter)
        )


def test_optional_logins(make, begun):
    world = make(authentication="optional")
    assert all(world.kafka(token=token).ask(produce()) for token in ("", world.admin))
    assert begun == ["", "admin"]


def test_strangers_are_few_and_do_not_stay(make, monkeypatch):
    monkeypatch.setattr("streamlog.protocols.connections.CONNECTIONS_BEFORE_LOGIN_MAX", 2)
    world = make()
    clients = [world.kafka(token=world.admin)]
    for _ in range(3):
        clients.append(world.kafka())
        world.run(0.5)
    assert [each.closed for each in clients] == [False, True, False, False]
    world.run(7)
    assert [each.closed for each in clients] == [False, True, True, True]


def test_a_jwt_is_renewed_on_its_connection_or_ends_it(make):
    async def verify(token, now_ms):
        if token == "early":
            raise KeysUnavailable
        return JwtClaims("ann", (), now_ms + 5_000, lambda: True)

    world = make(verify_jwt=verify)
    assert world.kafka().bearer("early") is None
    renews, writes, polls = (world.kafka(token="first") for _ in range(3))
    assert polls.ask(FetchRequest(max_wait_ms=6_000)) is None
    assert writes.ask(produce()) is None
    assert renews.bearer("second").session_lifetime_ms == 5_000
    assert renews.ask(produce())


@pytest.mark.parametrize(
    ("quota", "body"),
    [
        (Quota("admin", calls_per_second=1), produce()),
        (Quota("admin", produce_bytes_per_second=1_000), produce(size=1_000)),
        (Quota("admin", fetch_bytes_per_second=1_000), FetchRequest(min_bytes=1_000)),
    ],
)
def test_quotas_delay(make, quota, body):
    world = make()
    world.alter(quota)
    client, began_s = world.kafka(token=world.admin), world.scheduler.now
    assert all(client.ask(body) for _ in range(7))
    assert 4.5 < world.scheduler.now - began_s < 7


def test_a_failed_login_is_counted_for_the_alert():
    world = ClosedKafkaWorld()
    assert world.kafka().bearer("wrong").error_code
    life = world.node(1).life
    assert life
    refused = life.node.counters.traffic.error_counts
    assert refused == {("Kafka/SaslAuthenticate", "AUTHENTICATION_FAILED"): 1}
    world.dispose()
