"""Repeats the steps of a workload's clients, and compares what was confirmed with what arrived."""

import random
import threading
import time
from collections import Counter
from itertools import count, pairwise

PAUSE_S = 0.15
CONFIRMED_MIN = 10


def body(number, size_bytes=200):
    return f"{number} {random.randbytes(size_bytes // 2).hex()}"


def number_in(data):
    return int(data.split()[0])


class Workload:
    """A sender and a receiver. Each connects to any node, and connects again after any failure.

    `sending(node)` is a context manager for a function that returns once a number is confirmed. No
    number is sent twice. `receiving(node)` is one for a function that yields the next numbers.
    """

    is_once, is_ordered = False, True
    """Whether no message arrives twice, and whether the first arrivals keep their order."""
    roles: tuple[str, ...] = ()
    """The names of further methods like `receiving`, whose functions yield nothing."""

    def __init__(self, cluster, stack):
        self.cluster, self.stack, self.name = cluster, stack, type(self).__name__
        self.confirmed, self.arrived, self.failures = {}, [], Counter()
        self.stops_sending, self.ends = threading.Event(), threading.Event()

    def prepare(self):
        """Create what the clients need, while the cluster is healthy."""

    def start(self):
        numbers = count()

        def send(step):
            step(number := next(numbers))
            self.confirmed[number] = time.monotonic()
            time.sleep(PAUSE_S)

        def receive(step):
            for number in step():
                self.arrived.append(number)

        self._repeat("sending", send, self.stops_sending)
        for role in ("receiving", *self.roles):
            self._repeat(role, receive, self.ends)

    def _repeat(self, role, act, end):
        def run():
            while not end.wait(0.3):
                try:
                    with getattr(self, role)(random.choice(list(self.cluster.addresses))) as step:
                        while not end.is_set():
                            act(step)
                except Exception as error:  # Each library has its own, and the ledger is the judge.
                    self.failures[f"{role}: {type(error).__name__} {str(error)[:100]}"] += 1

        threading.Thread(target=run, daemon=True).start()

    def missing(self):
        return sorted(set(self.confirmed) - set(self.arrived))

    def is_flowing(self, since_s):
        return max(list(self.confirmed.values()), default=0) > since_s

    def problems(self):
        firsts = [each for each in dict.fromkeys(self.arrived) if each in self.confirmed]
        repeated = [number for number, times in Counter(self.arrived).items() if times > 1]
        for what, numbers in (
            ("were lost", self.missing()),
            ("arrived twice", repeated * self.is_once),
            ("came too late", [b for a, b in pairwise(firsts) if a > b] * self.is_ordered),
        ):
            if numbers:
                yield f"{self.name}: {len(numbers)} messages {what}, beginning with {numbers[:5]}"
        if len(self.confirmed) < CONFIRMED_MIN:
            yield f"{self.name}: only {len(self.confirmed)} messages were confirmed"

    def summary(self):
        gap_s = max((b - a for a, b in pairwise(self.confirmed.values())), default=0)
        return (
            f"{self.name}: {len(self.confirmed):,} confirmed,"
            f" {len(self.arrived) - len(set(self.arrived))} repeated,"
            f" {self.failures.total()} failed attempts, longest gap {gap_s:.0f} s"
        )
