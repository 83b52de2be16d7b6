"""Each check of queues finds what it is for, and passes what may happen."""

import pytest

from jepsen_like.queues.checks import Event, Remains, violations


def kinds(history, records, letters=(), miscount=0):
    """An event is "what receipt at until"; a receipt begins with its message. All have one key."""
    words = (f"{each} 0".split() for each in history.split(","))
    events = [Event(w[0], w[1][0], float(w[2]), w[1], float(w[3])) for w in words]
    stored, acknowledged = [(each, b"k") for each in records], len(records) - len(letters)
    remains = Remains([*stored], [("a", each) for each in letters], acknowledged + miscount)
    return ", ".join(each.partition(":")[0] for each in violations(events, remains))


@pytest.mark.parametrize(
    ("history", "remains", "found"),
    [
        ("got a1 0 5, got a2 5 9, ack a2 6", ["a"], ""),
        ("got a1 0 5, got a2 4 9, ack a2 6", ["a"], "leased twice"),
        ("got a1 0 5, extended a1 2 7, got a2 6 9, ack a2 6", ["a"], "leased twice"),
        ("got a1 0 5", ["a"], "lost"),
        ("cancelled a 0, got a1 0 5, ack a1 1", ["a"], "stored though cancelled"),
        ("sent a 0", [""], "lost, stored 0 times"),
        ("got a1 0 5, ack a1 1", ["aa"], "stored 2 times"),
        ("got a1 0 5, ack a1 1", ["a", [], 1], "miscounted"),
        ("got a1 0 5, ack a1 1, got a2 6 9", ["a"], ""),
        ("got a1 0 5, ack a1 1, settled a1 2, got a2 6 9", ["a"], "delivered after its end"),
        ("sent a 0 2, got a1 1 5, ack a1 1", ["a"], "early"),
        ("got a1 0 5, nack a1 1 8, got a2 6 9, ack a2 7", ["a"], ""),
        ("got a1 0 5, nack a1 1 8, got a2 4 9, ack a2 7", ["a"], "early"),
        ("got a1 0 5, nack a1 1 8, settled a1 2, got a2 6 9, ack a2 7", ["a"], "early"),
        ("got a1 0 5, ack a1 2, got b1 3 5, ack b1 4", ["ab"], ""),
        ("got a1 0 5, ack a1 2, got b1 1 5, ack b1 4", ["ab"], "out of order"),
        ("got a1 0 5, reject a1 1", ["a", [1]], ""),
        ("got a1 0 5, reject a1 1", ["a", [1, 1]], "dead letter twice"),
        ("got a1 0 5", ["a", [1]], "dead letter without cause"),
        ("got a1 0 5, ack a1 1, settled a1 2", ["a", [5]], "dead letter without cause"),
    ],
)
def test_a_history_is_judged(history, remains, found):
    assert kinds(history, *remains) == found
