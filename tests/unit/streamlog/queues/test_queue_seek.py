"""A queue that is restarted at a time skips the earlier records, and delivers all later ones."""

import pytest

from tests.support.simulated.queue_world import pushed, receipts, values

pytestmark = pytest.mark.usefixtures("shared_cluster")


def send_at(world, *seconds):
    world.send(
        *({"value": b"%d" % n, "key": b"%d" % n, "timestamp_ms": 1_000 * n} for n in seconds)
    )


@pytest.mark.parametrize("settings", [{}, {"order": "key"}, {"priority_levels": 3}])
def test_a_seek_repeats_finished_messages_and_ends_all_leases(world, settings):
    world.create(**settings)
    send_at(world, 1, 2, 3, 4)
    first = world.receive()
    world.settle("ACK", first[1:3])
    world.ask("SeekQueue", timestamp_ms=1_500)
    again = world.receive()
    assert values(again) == [b"2", b"3", b"4"]
    assert {each.deliveries for each in again} == {1}
    assert (world.settle("ACK", first), world.settle("ACK", again)) == ("GONE", "OK")
    assert world.status().totals.purged == 1


def test_a_seek_skips_unread_records_but_never_future_ones(world):
    world.create(max_open=2)
    send_at(world, 1, 2, 3, 4, 5)
    world.ask("SeekQueue", timestamp_ms=5_000)
    assert (values(world.receive()), world.status().totals.purged) == ([b"5"], 4)
    world.ask("SeekQueue", timestamp_ms=(1 << 63) - 1)
    send_at(world, 6)
    assert values(world.receive()) == [b"6"]
    world.ask("SeekQueue", timestamp_ms=-(1 << 63))
    assert values(world.receive()) == [b"1", b"2"]


def test_the_receipt_of_an_early_lease_does_not_settle_the_repeated_message(world):
    world.create()
    send_at(world, 1)
    stream = world.consume()
    stream.ask(credit=1)
    send_at(world, 2)
    early = stream.ask(credit=1)
    assert (pushed(early), early.uncommitted) == ([b"2"], 1)
    world.ask("SeekQueue", timestamp_ms=2_000)
    again = stream.ask(credit=1)
    assert pushed(again) == [b"2"]
    assert receipts(again) != receipts(early)
