"""Members that poll, over a network that loses, repeats and delays: never two readers."""

from contextlib import suppress
from dataclasses import replace
from random import Random

import pytest

from consumer_groups.commands import PollingHeartbeat
from consumer_groups.coordinator.codec import decode_snapshot, encode_snapshot
from consumer_groups.errors import GroupError
from consumer_groups.types import NO_EPOCH, MemberInfo, Subscription
from tests.support.tiers import tiered
from tests.unit.consumer_groups.group_bench import NAME, A, B, C, GroupBench, orders, positions


class Client:
    """As Java's: it reads what it is taking over, and reports it once, when it has finished."""

    def __init__(self, bench, member_id):
        self.bench, self.member_id, self.wanted = bench, member_id, Subscription.of("orders")
        self.drop()

    def drop(self):
        self.epoch, self.reported = NO_EPOCH, False
        self.told = self.taking = self.finished = frozenset()

    @property
    def reads(self):
        return self.taking | self.finished

    def request(self):
        info = MemberInfo(self.member_id, self.wanted)
        owned, self.reported = None if self.reported else self.finished, False
        return PollingHeartbeat(NAME, info, self.wanted, self.bench.catalog, 1, self.epoch, owned)

    def beat(self):
        try:
            polled = self.bench.log.execute(self.request())
        except GroupError:
            self.drop()
        else:
            self.epoch, self.told = polled.member_epoch, frozenset(polled.assigned)
            self.reported = True

    def work(self):
        if self.taking == self.finished:
            self.taking = self.told
        else:
            self.finished, self.reported = self.taking, False

    def step(self, times=1):
        for _ in range(times):
            self.beat()
            self.work()
            self.work()
        return self


@pytest.mark.parametrize("seed", tiered(range(30), quick=5))
def test_no_partition_has_two_readers_and_all_have_one_in_the_end(seed):
    rng, bench = Random(seed), GroupBench()
    clients = [Client(bench, name).step() for name in "xyz"]
    late: list[PollingHeartbeat] = []

    def reading():
        native = bench.group.members.get(A)
        found = [p for each in clients for p in each.reads]
        found += [*native.owned, *native.revoking] if native else []
        assert len(found) == len(set(found))
        return set(found)

    for _ in range(400):
        client, dice = rng.choice(clients), rng.randrange(100)
        if dice < 35:
            client.beat()
        elif dice < 65:
            client.work()
        elif dice < 77:
            late.append(client.request())
        elif dice < 87 and late:
            with suppress(GroupError):
                bench.log.execute(rng.choice(late[-8:]))
        elif dice < 90:
            client.wanted = Subscription.of(*rng.sample(["orders", "clicks"], rng.randrange(3)))
        elif dice < 92 and client.member_id in bench.group.members:
            client.drop()
            bench.leave(client.member_id)
        elif A not in bench.group.members:
            bench.join(A)
        elif dice < 96:
            bench.acknowledge(A, *bench.group.members[A].revoking)
        else:
            bench.leave(A)
        reading()
    assert decode_snapshot(encode_snapshot(bench.log.state)) == bench.log.state
    bench.join(A)
    bench.leave(A)
    for client in clients * 8:
        client.step()
    assert reading() == set(bench.group.wanted_by)
    assert all(client.bench.log.execute(client.request()).is_reconciled for client in clients)


def test_a_report_from_before_the_take_over_frees_nothing():
    bench = GroupBench()
    client = Client(bench, A)
    client.beat()
    late = replace(client.request(), owned=frozenset())
    bench.join(B)
    for _ in range(3):
        assert not bench.group.members[B].owned
        bench.log.execute(late)
        client.step()
    assert len(bench.group.members[B].owned) == 2
    with pytest.raises(GroupError, match="STALE_MEMBER_EPOCH"):
        bench.log.execute(late)


def test_a_late_report_changes_nothing():
    """It would undo a take-over, or pass for one."""
    bench = GroupBench()
    client = Client(bench, A)
    for owned in ((), orders(0, 1, 2, 3)):
        late = replace(client.step().request(), owned=frozenset(owned))
        client.beat()
        before = bench.group
        bench.log.execute(late)
        assert bench.group == before
        bench.reset(positions(orders(0)))


def test_what_a_member_was_never_told_needs_no_report():
    bench = GroupBench().settled(B)
    client = Client(bench, A).step()
    bench.leave(B)
    bench.join(C)
    client.beat()
    assert len(client.told) == len(bench.group.members[C].owned) == 2


def test_a_heartbeat_that_was_overtaken_does_not_undo_a_subscription():
    bench = GroupBench()
    client = Client(bench, A).step(2)
    late = replace(client.request(), filled_in_at_epoch=client.epoch)
    client.wanted = Subscription.of("clicks")
    client.beat()
    with pytest.raises(GroupError, match="was processed first"):
        bench.log.execute(late)


def test_a_member_that_can_not_report_an_offer_joins_again():
    bench = GroupBench()
    client = Client(bench, A).step(2)
    client.finished, client.reported = frozenset(), False
    client.beat()
    client.wanted = Subscription.of("clicks")
    client.beat()
    assert client.epoch == 0
    assert len(client.step(2).reads) == 2


def test_a_reset_takes_the_partition_away_and_refuses_commits_until_it_is_back():
    bench = GroupBench()
    client = Client(bench, A).step(2)
    bench.reset(positions(orders(0), 1))
    assert client.step().reads == set(orders(1, 2, 3))
    before = client.epoch
    for _ in range(2):
        with pytest.raises(GroupError, match="STALE_MEMBER_EPOCH"):
            bench.commit(A, positions(orders(0)), before)
        bench.commit(A, positions(orders(1)), before)
        assert len(client.step().reads) == 4
    bench.commit(A, positions(orders(0)), client.epoch)
