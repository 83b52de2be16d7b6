"""Several clients work together, each on another node. NATS must pass the same tests."""

import asyncio
import os

import pytest
from nats.errors import NoRespondersError
from nats.js.errors import ServiceUnavailableError

from tests.nats.client import arrived, catch_up, flush, subscribe
from tests.support.brokers import WAIT_S
from tests.support.patience import deadline, until

NUMBERS = [b"%d" % number for number in range(200)]
SUBJECTS = "a a.b a.B a.b.c a.x.c a.bc a.# a/b a.+ a.é"
MATCHES = {
    ">": SUBJECTS,
    "*": "a a/b",
    "a.*": "a.b a.B a.bc a.# a.+ a.é",
    "a.*.c": "a.b.c a.x.c",
    "*.b.>": "a.b.c",
    "a.b.c.>": "",
    **{literal: literal for literal in SUBJECTS.split()},
}


async def publish_numbers(client, subject):
    for number in NUMBERS:
        await client.publish(subject, number)


async def echo(message):
    await message.respond(message.data)


async def test_wildcards_match_whole_tokens(connect, subject):
    publisher, client = await connect(), await connect()
    subscriptions = {each: await client.subscribe(f"{subject}.{each}") for each in MATCHES}
    await flush(client)
    for each in SUBJECTS.split():
        await publisher.publish(f"{subject}.{each}", each.encode())
    await catch_up(publisher, client)
    got = {name: b" ".join(await arrived(each)).decode() for name, each in subscriptions.items()}
    assert got == MATCHES


@pytest.mark.parametrize(
    "headers",
    [
        None,
        {"Unit": "a: b", "unit": "°C", "Empty": "", "Nats-Msg-Id": "7"},
        {"CC": "a", "x-delay": "soon", "priority": "high", "streamlog.reply_to": "b"},
        {f"h{number}": "v" for number in range(300)},
    ],
    ids=["none", "usual", "reserved", "many"],
)
async def test_a_message_arrives_unchanged(connect, subject, headers):
    publisher, subscription = await connect(), await subscribe(await connect(), subject)
    for reply, data in ("", b""), ("a.b/c", bytes(range(256)) + b"\r\nPING\r\n"):
        await publisher.publish(subject, data, reply, headers)
        got = await subscription.next_msg(WAIT_S)
        assert (got.subject, got.data, got.reply, got.headers) == (subject, data, reply, headers)


async def test_a_payload_may_have_the_announced_size(connect, subject):
    publisher, subscription = await connect(), await subscribe(await connect(), subject)
    assert publisher.max_payload >= 1_000_000
    payloads = [os.urandom(publisher.max_payload) for _ in range(3)]
    for payload in payloads:
        await publisher.publish(subject, payload, publisher.new_inbox())
    assert [(await subscription.next_msg(WAIT_S)).data for _ in payloads] == payloads


async def test_each_queue_group_gets_each_message_once(connect, subject):
    clients, job = [await connect() for _ in range(4)], f"{subject}.job"
    workers = [await subscribe(each, job, queue="workers") for each in clients]
    others = [await subscribe(clients[1], job, queue=queue) for queue in ("", "audit")]
    await publish_numbers(clients[0], job)
    await catch_up(clients[0], *clients)
    shares = [await arrived(each) for each in workers]
    assert all(shares)
    assert sorted((each for share in shares for each in share), key=int) == NUMBERS
    assert [await arrived(each) for each in others] == [NUMBERS, NUMBERS]


async def test_members_of_a_queue_group_may_have_different_patterns(connect, subject):
    publisher, first, second = [await connect() for _ in range(3)]
    exact = await subscribe(first, f"{subject}.job", queue="workers")
    wildcard = await subscribe(second, f"{subject}.*", queue="workers")
    await publish_numbers(publisher, exact.subject)
    await catch_up(publisher, first, second)
    assert sorted(await arrived(exact) + await arrived(wildcard), key=int) == NUMBERS


@pytest.mark.parametrize("old_style", [False, True], ids=["one-inbox", "inbox-per-request"])
async def test_each_request_gets_its_own_reply(connect, subject, old_style):
    client = await connect()
    for _ in range(2):
        await subscribe(await connect(), subject, queue="service", cb=echo)
    requests = [client.request(subject, each, WAIT_S, old_style) for each in NUMBERS[:20]]
    assert [reply.data for reply in await asyncio.gather(*requests)] == NUMBERS[:20]


async def test_a_request_without_responders_fails(connect, subject):
    client, service = await connect(), await connect()
    with pytest.raises(NoRespondersError):
        await client.request(subject, timeout=WAIT_S)
    subscription = await subscribe(service, subject, cb=echo)
    await client.request(subject, timeout=WAIT_S)
    await subscription.unsubscribe()
    await flush(service)
    with pytest.raises(NoRespondersError):
        await client.request(subject, timeout=WAIT_S)


async def test_a_closed_connection_stops_being_a_responder(connect, subject):
    client, service, in_time = await connect(), await connect(), deadline()
    await subscribe(service, subject)
    await service.close()
    replies = await subscribe(client, client.new_inbox())
    while not replies.pending_msgs:
        in_time()
        await client.publish(subject, reply=replies.subject)
        await flush(client)
    assert (await replies.next_msg(WAIT_S)).headers["Status"] == "503"


async def test_the_group_gets_the_rest_after_an_auto_unsubscribe(connect, subject):
    publisher, first, second = [await connect() for _ in range(3)]
    leaving, staying = [await subscribe(each, subject, queue="q") for each in (first, second)]
    await leaving.unsubscribe(limit=3)
    await flush(first)
    await publish_numbers(publisher, subject)
    await catch_up(publisher, first, second)
    assert (first.stats["in_msgs"] - 1, staying.pending_msgs) == (3, len(NUMBERS) - 3)
    rest = await arrived(staying)
    assert len(set(rest)) == len(rest)
    assert rest == sorted(rest, key=int)


async def test_a_worker_drains_under_load_without_losing_a_message(connect, subject):
    async def work(message):
        done.append(message.data)

    publisher, leaving, staying = [await connect() for _ in range(3)]
    done, sent = [], 0
    await subscribe(leaving, subject, queue="q", cb=work)
    rest = await subscribe(staying, subject, queue="q")

    async def drain():
        await until(lambda: len(done) > 10)
        await leaving.drain()

    draining = asyncio.create_task(drain())
    while not draining.done():
        await publisher.publish(subject, b"%d" % sent)
        await flush(publisher)
        sent += 1
    await draining
    await catch_up(publisher, staying)
    # nats-py may drop what arrives just before its UNSUB takes effect, but it counts that too.
    assert leaving.stats["in_msgs"] + rest.pending_msgs == sent
    assert set(done).isdisjoint(await arrived(rest))


async def test_messages_arrive_after_their_publisher_has_closed(connect, subject):
    publisher, subscription = await connect(), await subscribe(await connect(), subject)
    await publish_numbers(publisher, subject)
    await publisher.close()
    assert [(await subscription.next_msg(WAIT_S)).data for _ in NUMBERS] == NUMBERS


@pytest.mark.parametrize("queue", ["", "group"])
async def test_no_echo_leaves_a_clients_messages_to_the_others(connect, subject, queue):
    quiet, other = await connect(no_echo=True), await connect()
    own = await subscribe(quiet, subject, queue=queue)
    with pytest.raises(NoRespondersError):
        await quiet.request(subject, timeout=WAIT_S)
    foreign = await subscribe(other, subject, queue=queue)
    await publish_numbers(quiet, subject)
    await catch_up(quiet, other)
    await catch_up(other, quiet)
    assert (await arrived(own), await arrived(foreign)) == ([], NUMBERS)


async def test_jetstream_is_refused(connect, subject):
    jetstream = (await connect()).jetstream(timeout=WAIT_S)
    with pytest.raises(ServiceUnavailableError):
        await jetstream.account_info()
    with pytest.raises(ServiceUnavailableError):
        await jetstream.add_stream(name=subject)
