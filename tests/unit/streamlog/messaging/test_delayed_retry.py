"""Queues delay returned messages as RabbitMQ 4.3 does, and refuse the arguments that they lack."""

import pytest

from streamlog.model.cluster_version import VERSION_WITH_STREAMS
from streamlog.model.errors import StreamlogError
from tests.support.cluster_versions import release_with
from tests.support.simulated.messaging_world import bodies, reason_of

pytestmark = pytest.mark.usefixtures("shared_cluster")


def delays_s(client, outcomes):
    """Settle the only message in each of these ways, and return how long it stayed away each time."""
    client.consume()
    client.publish(b"m")
    taken, delays = client.take(), []
    for each in outcomes:
        client.settle(taken, each)
        delays.append(next((s for s in range(5) if (taken := client.take(1 if s else 0.3))), None))
        assert all(message.redelivered for message in taken)
    return delays


@pytest.mark.parametrize(
    ("kind", "expected"),
    [
        ("all", [1, 1, 2, 2, 2]),
        ("failed", [0, 1, 2, 0, 2]),
        ("returned", [1, 0, 0, 2, 0]),
        ("disabled", [0, 0, 0, 0, 0]),
    ],
)
def test_the_delay_grows_with_the_failures_up_to_its_maximum(client, kind, expected):
    client.queue(delayed_retry_type=kind, delayed_retry_min=1_000, delayed_retry_max=2_000)
    assert (
        delays_s(client, ["returned", "requeued", "requeued", "returned", "requeued"]) == expected
    )


@pytest.mark.parametrize(
    ("arguments", "expected"),
    [({}, [0, None]), ({"delayed_retry_type": "disabled"}, [0, 0, 0, 0, None])],
)
def test_a_nack_counts_against_the_limit_only_without_a_retry_type(client, arguments, expected):
    client.queue(queue_type="quorum", delivery_limit=1, **arguments)
    assert delays_s(client, (["returned"] * 3 + ["requeued"] * 2)[: len(expected)]) == expected


def test_later_messages_pass_one_that_a_closed_channel_has_left(world, client):
    client.queue(delayed_retry_type="failed", delayed_retry_min=2_000, max_length_bytes=100)
    client.publish(b"first", b"second")
    other = world.connect()
    other.get()
    other.do(other.channel.close)
    client.consume()
    assert (bodies(client.take(1)), bodies(client.take(2))) == ([b"second"], [b"first"])


@pytest.mark.long
@pytest.mark.usefixtures("own_cluster")
def test_a_delay_outlasts_a_failover(three):
    three.connect().queue(delayed_retry_type="all", delayed_retry_min=20_000)
    client = three.connect((host := three.host_of("q")) % 3 + 1)
    client.consume()
    client.publish(b"m")
    taken = client.take()
    three.kill(host)
    client.settle(taken, "returned")
    assert (client.take(19), bodies(client.take(15))) == ([], [b"m"])


def test_arguments_that_would_have_no_effect_are_refused(client):
    retry = {"delayed_retry_type": "all", "delayed_retry_min": 1}
    cases: list[tuple[dict[str, object], str]] = [
        ({"delayed_retry_type": "always"}, "one of disabled, all, failed, returned"),
        ({"delayed_retry_type": "all"}, "needs x-delayed-retry-min"),
        (retry | {"delayed_retry_min": 10**9}, "0 to 43,200,000, in milliseconds"),
        (retry | {"transient": True}, "needs a stored queue, which is not exclusive"),
        (retry | {"requires_session": True}, "without x-requires-session"),
        ({"max_age": "1D"}, "use x-message-ttl"),
    ]
    for arguments, why in cases:
        with pytest.raises(StreamlogError, match=why):
            client.queue(**arguments)
    client.queue()
    assert reason_of(client.queue, **retry) == "DECLARATION_CONFLICT"
    with pytest.raises(StreamlogError, match=r"x-stream-offset.*only to streams"):
        client.consume(arguments={"x-stream-offset": "first"})


@pytest.mark.usefixtures("own_cluster")
def test_delayed_retries_need_their_cluster_version(monkeypatch, request):
    release_with(monkeypatch, VERSION_WITH_STREAMS)
    with pytest.raises(StreamlogError, match="x-delayed-retry-type need cluster version 17"):
        request.getfixturevalue("client").queue(delayed_retry_type="all", delayed_retry_min=1)
