"""The checks of protocol seeds report each broken promise, and allow the documented exceptions."""

from collections import Counter, defaultdict
from dataclasses import replace

from jepsen_like.sim.messaging.evidence import LOG
from jepsen_like.sim.protocols.checks import deliveries, live, sessions, streams, transactions
from jepsen_like.sim.protocols.evidence import (
    CARTS,
    LIST,
    NEWS,
    ORDERS,
    READERS,
    RESULTS,
    STREAM,
    WORK,
    WORKERS,
    Claim,
    Delivery,
    Evidence,
    Message,
    PendingList,
    StateCall,
    Subscription,
    Tenure,
    Transaction,
)


def sent(address, *numbers, **changed):
    return [replace(Message(n, "p", address, confirmed=n + 1), **changed) for n in numbers]


def got(source, message, at, **changed):
    """Return a first delivery that is sent at a moment, and acknowledged two moments later."""
    first = Delivery(source, message, "c", at, at + 1, False, True, "1-0", "acknowledged", at + 2)
    return replace(first, **changed)


def again(source, message, at, **changed):
    return got(source, message, at, **{"is_marked": True, "is_first": False} | changed)


def judged(module, messages=(), copies=(), **more):
    """Return the kinds of violations that one module finds."""
    more.setdefault("unbroken", defaultdict(list))
    evidence = Evidence(messages={m.number: m for m in messages}, deliveries=list(copies), **more)
    found = [*getattr(module, "missing", lambda _: ())(evidence), *module.violations(evidence)]
    return list(dict.fromkeys(each.partition(":")[0] for each in found))


def test_a_confirmed_message_must_be_acknowledged_in_each_destination():
    assert judged(deliveries, sent(WORK, 1), [got(WORK, 1, 10, outcome="returned")]) == ["lost"]
    assert not judged(deliveries, [Message(1, "p", WORK)])
    both = sent(NEWS, 1), [got(WORK, 1, 10), got(READERS, 1, 20)]
    assert not judged(deliveries, *both, groups=[READERS], entries=[("1-0", 1)])
    assert judged(deliveries, *both, groups=[READERS], entries=[]) == ["lost"]
    assert judged(deliveries, sent(STREAM, 1), groups=[READERS], entries=[("1-0", 1)]) == ["lost"]


def test_a_topic_has_each_message_once_and_in_order():
    assert judged(deliveries, sent(LOG, 1), logged=[1, 1]) == ["doubled"]
    assert judged(deliveries, sent(LOG, 1, 3), logged=[3, 1]) == ["reordered"]


def test_only_an_unanswered_pop_loses_an_element_and_only_a_failure_repeats_one():
    assert not judged(deliveries, sent(LIST, 1), unanswered=Counter({LIST: 1}))
    assert judged(deliveries, sent(LIST, 1, 3), unanswered=Counter({LIST: 1})) == ["lost"]
    twice = sent(LIST, 1), [got(LIST, 1, at, is_marked=None) for at in (10, 20)]
    assert not judged(deliveries, *twice)
    assert judged(deliveries, *twice, unbroken={10: [], 20: [10]}) == ["popped twice"]


def test_only_first_deliveries_keep_their_order():
    messages, later = sent(WORK, 1, 3), got(WORK, 3, 10)
    assert judged(deliveries, messages, [later, got(WORK, 1, 20)]) == ["reordered"]
    assert not judged(deliveries, messages, [later, again(WORK, 1, 20)])


def test_a_repeated_delivery_is_marked_unless_it_was_released():
    def repeated(outcome):
        return judged(
            deliveries, sent(WORK, 1), [got(WORK, 1, 10, outcome=outcome), got(WORK, 1, 20)]
        )

    assert repeated("returned") == ["doubled, or not marked as redelivered"]
    assert not repeated("released")


def test_a_confirmed_acknowledgement_ends_a_message():
    def after(second):
        return judged(deliveries, sent(WORK, 1), [got(WORK, 1, 10, committed=20), second])

    assert after(again(WORK, 1, 21)) == ["delivered after its acknowledgement"]
    assert not after(under_way := again(WORK, 1, 19, arrived=25, settled=26, committed=27))
    assert after(replace(under_way, needs_lock=True)) == ["settled without its lock"]


def test_a_former_holder_may_hear_of_its_lock_late_but_is_not_served():
    assert not judged(sessions, tenures=[Tenure("c", "a", 10, 15), Tenure("d", "a", 20, 25)])
    assert not judged(sessions, tenures=[Tenure("d", "a", 20, 35), Tenure("c", "a", 30)])
    assert judged(sessions, tenures=[Tenure("c", "a", 10, 22), Tenure("d", "a", 20, 25)]) == [
        "two holders"
    ]


def test_a_message_of_a_session_waits_for_an_abandoned_one_unless_it_was_prefetched():
    def then(*copies):
        messages = sent(CARTS, 1, 3, session="a")
        return judged(sessions, messages, copies, tenures=[Tenure("c", "a", 5)])

    abandoned = got(CARTS, 1, 10, outcome="returned", committed=15)
    assert then(got(CARTS, 3, 10)) == then(abandoned, got(CARTS, 3, 20)) == ["session out of order"]
    assert not then(abandoned, got(CARTS, 3, 13))
    assert not then(abandoned, again(CARTS, 1, 16), got(CARTS, 3, 20))


def test_a_state_never_goes_back():
    def reads(*values):
        writes = [StateCall("a", 10, 10, 11), StateCall("a", 20, 20)]
        calls = [StateCall("a", 30 + 2 * n, each, 31 + 2 * n) for n, each in enumerate(values)]
        return judged(sessions, states=writes + calls)

    assert not reads(10, 10, 20)
    assert reads(0) == reads(20, 10) == reads(25) == ["wrong session state"]


def test_an_entry_keeps_its_id():
    added = sent(STREAM, 1, entry_id="9-1")
    assert not judged(streams, added, entries=[("9-1", 1), ("10-2", 3)])
    assert judged(streams, added, entries=[("9-2", 1)]) == ["id changed"]
    assert judged(streams, added, entries=[("9-1", 1), ("8-2", 3)]) == ["ids do not rise"]


def test_an_entry_is_pending_for_its_consumer_until_xack():
    def listed(holders, claims=(), **changed):
        delivery = got(READERS, 1, 10, **{"settled": 40} | changed)
        pending = [PendingList(READERS, 20, 22, holders)]
        return judged(streams, [], [delivery], pending=pending, claims=list(claims))

    assert not listed({"1-0": "c"})
    assert listed({}) == ["no longer pending"]
    assert not listed({}, settled=21)
    assert listed({"1-0": "c"}, settled=12, committed=13) == ["pending after XACK"]
    assert listed({"1-0": "d"}, [Claim(READERS, "d", 2, 3)]) == ["pending for the wrong consumer"]
    assert not listed({"1-0": "d"}, [Claim(READERS, "d", 2)])


def test_a_subscriber_and_a_queue_group_hear_a_message_at_most_once():
    def heard(*arrivals, group="", **more):
        subscriptions = [Subscription(str(each), group, 0, arrivals=each) for each in arrivals]
        return judged(live, sent(NEWS, 1, 3), subscriptions=subscriptions, **more)

    assert not heard([1, 3], [3])
    assert heard([1, 1]) == heard([1, 3], [3], group="g") == ["heard twice"]
    assert heard([3, 1]) == ["reordered"]
    assert heard([3], has_faults=False) == ["skipped"]


def processing(source, at, **changed):
    results = [Message(at, "w", RESULTS), Message(at + 1, "w", WORK)]
    return replace(Transaction(results, got(source, 1, at - 3), asked=at + 2), **changed)


def results_of(transaction):
    return [got(each.address, each.number, each.number + 5) for each in transaction.results]


def test_a_transaction_counts_wholly_and_only_after_its_commit():
    def outcome(seen, **changed):
        transaction = processing(ORDERS, 10, **changed)
        copies = [transaction.input, *results_of(transaction)[:seen]]
        return judged(transactions, [], copies, transactions=[transaction])

    assert not outcome(2)
    assert outcome(1) == outcome(0, answer="committed") == ["torn transaction"]
    assert outcome(0) == ["not processed"]
    assert outcome(2, answer="refused") == ["counts without a commit"]
    assert outcome(2, asked=30) == ["seen before its commit"]


def test_only_a_stream_may_have_an_entry_processed_twice_and_then_xack_answers_0():
    def twice(source, **changed):
        both = [processing(source, 10), processing(source, 30, answer="committed", **changed)]
        return judged(
            transactions, [], [*results_of(both[0]), *results_of(both[1])], transactions=both
        )

    assert twice(ORDERS) == ["processed twice"]
    assert not twice(WORKERS)
    assert twice(WORKERS, found_pending=True) == ["XACK did not count"]
