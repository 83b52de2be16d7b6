"""Compares consumer groups with a dumb model, while nodes die in the middle of commands."""

from random import Random

import pytest

from tests.support.simulated.stream_group_failover import ask_during_failover


class Model:
    """Each step returns a command and its reply. Entries are known by their index in `ids`."""

    def __init__(self, random):
        self.random, self.ids, self.pending, self.consumers = random, [], {}, set()
        self.start = self.next = 0

    def entries(self, indexes):
        return [[self.ids[n], ["n", str(n)] if n >= self.start else None] for n in indexes]

    def some(self, count):
        return self.random.sample(range(len(self.ids)), count)

    def read(self, who, count):
        first, option = max(self.next, self.start), self.random.choice(["", "", "BLOCK 5", "NOACK"])
        taken = range(first, min(first + count, len(self.ids)))
        self.next = taken.stop
        self.consumers.add(who)
        for n in taken:
            self.pending[n] = [who, 1]
            if option == "NOACK":
                del self.pending[n]
        reply = [["s", self.entries(taken)]] if taken else None
        return f"XREADGROUP GROUP g {who} COUNT {count} {option} STREAMS s >", reply

    def history(self, who, count):
        own = [n for n in sorted(self.pending) if self.pending[n][0] == who][:count]
        self.consumers.add(who)
        for n in own:
            self.pending[n][1] += n >= self.start
        return f"XREADGROUP GROUP g {who} COUNT {count} STREAMS s 0", [["s", self.entries(own)]]

    def acknowledge(self, _, count):
        named = self.some(count) + sorted(self.pending)[-1:]
        closed = sum(bool(self.pending.pop(n, None)) for n in named)
        return f"XACK s g {' '.join(self.ids[n] for n in named)}", closed

    def claimed(self, who, named):
        self.consumers.add(who)
        for n in filter(self.pending.__contains__, named):
            self.pending[n] = [who, self.pending[n][1] + 1]
            if n < self.start:
                del self.pending[n]
        return self.entries(n for n in named if n in self.pending)

    def claim(self, who, count):
        named = self.some(count)
        return f"XCLAIM s g {who} 0 {' '.join(self.ids[n] for n in named)}", self.claimed(
            who, named
        )

    def auto_claim(self, who, count):
        first = max(self.start, *self.some(1))
        later = [n for n in sorted(self.pending) if n >= first]
        cursor = self.ids[later[count]] if later[count:] else "0-0"
        reply = [cursor, self.claimed(who, later[:count]), []]
        return f"XAUTOCLAIM s g {who} 0 {self.ids[first]} COUNT {count}", reply

    def set_id(self, *_):
        self.next = self.some(1)[0] + 1
        return f"XGROUP SETID s g {self.ids[self.next - 1]}", "OK"

    def add_consumer(self, who, _):
        is_new = who not in self.consumers
        self.consumers.add(who)
        return f"XGROUP CREATECONSUMER s g {who}", is_new

    def delete_consumer(self, who, _):
        own = [self.pending.pop(n) for n in list(self.pending) if self.pending[n][0] == who]
        self.consumers.discard(who)
        return f"XGROUP DELCONSUMER s g {who}", len(own)

    def trim(self, _, count):
        before, self.start = self.start, min(self.start + count, len(self.ids) - 1)
        return f"XTRIM s MINID {self.ids[self.start]}", self.start - before

    def step(self):
        usual = [self.read, self.read, self.history, self.acknowledge, self.claim, self.auto_claim]
        rare = [self.set_id, self.add_consumer, self.delete_consumer, self.trim]
        step = self.random.choice(2 * usual + rare)
        return step(self.random.choice("abc"), self.random.randint(1, 4))

    def add(self, client, count):
        self.ids += client.pipeline(*(f"XADD s * n {len(self.ids) + n}" for n in range(count)))

    def check(self, client):
        listed = [[at, who, count] for at, who, _, count in client.ask("XPENDING s g - + 9999")]
        assert listed == [[self.ids[n], *each] for n, each in sorted(self.pending.items())]
        assert [each[1] for each in client.ask("XINFO CONSUMERS s g")] == sorted(self.consumers)
        assert client.ask("XINFO GROUPS s")[0][-1] == len(self.ids) - max(self.next, self.start)


def seeds(mark, numbers):
    return [pytest.param(each, marks=mark) for each in numbers]


@pytest.mark.parametrize(
    "seed", [0, *seeds(pytest.mark.long, range(1, 4)), *seeds(pytest.mark.exhaustive, range(4, 24))]
)
@pytest.mark.parametrize("world", [3], indirect=True)
def test_a_group_answers_like_the_model_through_failovers(world, seed):
    model = Model(random := Random(seed))
    model.add(client := world.redis(), 5)
    assert client.ask("XGROUP CREATE s g 0") == "OK"
    for number in range(100 if seed else 30):
        if random.random() < 0.3:
            model.add(client, random.randint(1, 3))
        line, expected = model.step()
        if number % 6 == 5:
            client, reply = ask_during_failover(world, random, line)
        else:
            reply = client.ask(line)
        assert reply == expected, f"step {number}: {line}"
        model.check(client)
