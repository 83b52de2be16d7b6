"""The queue dispatcher behaves like a simple model, through leases, retries and failovers.

The model keeps one list of messages and scans it for every question. The dispatcher has indexes,
heaps, runs and a replicated state, and must give the same answers.
"""

from copy import deepcopy
from dataclasses import dataclass, field, replace

from hypothesis import settings
from hypothesis import strategies as st
from hypothesis.stateful import RuleBasedStateMachine, initialize, invariant, precondition, rule

from replication.types import Position
from streamlog.queues.core.dispatcher import ClockReading, QueueDispatcher, allows_message_runs
from streamlog.queues.core.open_messages import LeaseOptions
from streamlog.queues.core.state import DEAD, DELAYED, LEASED, READY, MessageRange, QueueMachine
from streamlog.queues.v1.owner_pb2 import Owner
from streamlog.queues.v1.queues_pb2 import QueueChange, QueueHead
from streamlog.v1 import queue_service_pb2 as pb

BACKOFF_MS = 100
BACKOFF_MAX_MS = 300
WALL_AHEAD_MS = 1_000_000
DURATIONS = st.sampled_from([100, 200, 500])
MOSTLY = st.sampled_from([True, True, False])


@dataclass(frozen=True)
class Rules:
    by_key: bool
    levels: int
    max_deliveries: int
    has_dead_letter_topic: bool
    keeps_expired: bool

    def definition(self):
        return pb.QueueDefinition(
            settings={
                "order": "key" if self.by_key else "none",
                "priority.levels": str(self.levels),
                "max.deliveries": str(self.max_deliveries),
                "dead.letter.topic": "dlq" if self.has_dead_letter_topic else "",
                "dead.letter.expired": str(self.expired_are_dead).lower(),
                "backoff.ms": str(BACKOFF_MS),
                "backoff.max.ms": str(BACKOFF_MAX_MS),
                "backoff.jitter.percent": "0",
                "breaker.percent": "-1",
            }
        )

    @property
    def expired_are_dead(self):
        return self.has_dead_letter_topic and self.keeps_expired


RULES = st.builds(Rules, MOSTLY, st.integers(1, 3), st.integers(1, 4), MOSTLY, st.booleans())
RULES |= RULES.map(lambda rules: replace(rules, by_key=False, levels=1))


@dataclass
class Job:
    id: int
    key: int
    priority: int
    expires_ms: float
    phase: int = READY
    attempts: int = 0
    lease: int = 0
    duration_ms: int = 0
    until_ms: int = 0
    session: int = 0
    was_delivered: bool = False

    def wait(self, phase, duration_ms, now_ms):
        self.phase, self.duration_ms, self.until_ms = phase, duration_ms, now_ms + duration_ms


@dataclass
class Model:
    rules: Rules
    jobs: list[Job] = field(default_factory=list)
    admitted: int = 0
    acknowledged: int = 0
    expired: int = 0
    deleted: int = 0
    deliveries: int = 0
    redeliveries: int = 0

    def tick(self, now_ms):
        for job in self.jobs:
            if job.phase == LEASED and job.until_ms <= now_ms:
                self.fail(job, 0, now_ms)
            if job.phase == DELAYED and job.until_ms <= now_ms:
                job.phase = READY
        self.expire(now_ms)

    def expire(self, now_ms):
        for job in [each for each in self.jobs if each.phase == READY]:
            if job.expires_ms <= now_ms and self.rules.expired_are_dead:
                job.phase = DEAD
            elif job.expires_ms <= now_ms:
                self.jobs.remove(job)
                self.expired += 1

    def fail(self, job, delay_ms, now_ms):
        if self.rules.has_dead_letter_topic and job.attempts >= self.rules.max_deliveries:
            job.phase = DEAD
        else:
            job.wait(DELAYED, delay_ms, now_ms)

    def line_of(self, job):
        """Return the jobs that must be delivered in order with this one, itself included."""
        if not (self.rules.by_key and job.key):
            return [job]
        return [each for each in self.jobs if each.key == job.key and each.phase != DEAD]

    def offered(self):
        ready = [
            job
            for job in self.jobs
            if job.phase == READY
            and self.line_of(job)[0] is job
            and all(each.phase != LEASED for each in self.line_of(job))
        ]
        return sorted(ready, key=lambda job: (-min(job.priority, self.rules.levels - 1), job.id))

    def lease(self, count, lease, lessee, now_ms):
        chosen = []
        for first in self.offered():
            for job in self.line_of(first) if lessee.several_per_key else [first]:
                if job.phase != READY:
                    break
                chosen.append(job)
        told = [(job.id, job.attempts + 1, job.was_delivered) for job in chosen[:count]]
        for job in chosen[:count]:
            job.session, job.was_delivered = lessee.stream_id, True
            self.deliveries += 1
            self.redeliveries += job.attempts > 0
            job.attempts, job.lease = job.attempts + 1, lease
            job.wait(LEASED, lessee.lease_ms, now_ms)
        return told

    def settle(self, id_, lease, disposition, duration_ms, now_ms):
        job = next((each for each in self.jobs if each.id == id_), None)
        if job is None:
            return pb.SETTLE_RESULT_GONE
        if job.lease != lease or job.phase == DEAD:
            return pb.SETTLE_RESULT_LEASE_ENDED
        if disposition == pb.DISPOSITION_ACK:  # It counts until the next delivery, even if late.
            self.jobs.remove(job)
            self.acknowledged += 1
        elif job.phase != LEASED:
            return pb.SETTLE_RESULT_LEASE_ENDED
        elif disposition == pb.DISPOSITION_EXTEND:
            job.wait(LEASED, job.duration_ms if duration_ms is None else duration_ms, now_ms)
        elif disposition == pb.DISPOSITION_RELEASE:
            job.attempts -= 1
            job.wait(DELAYED, duration_ms or 0, now_ms)
        elif disposition == pb.DISPOSITION_NACK:
            backoff_ms = min(BACKOFF_MS * 2 ** (job.attempts - 1), BACKOFF_MAX_MS)
            self.fail(job, backoff_ms if duration_ms is None else duration_ms, now_ms)
        else:
            job.phase = DEAD
        return pb.SETTLE_RESULT_OK


class DispatcherAgainstModel(RuleBasedStateMachine):
    @initialize(rules=RULES)
    def create(self, rules):
        self.machine, self.now_ms, self.receipts = QueueMachine(), 0, []
        created = QueueChange(head=QueueHead(name="q", revision=1), definition=rules.definition())
        self.state = self.machine.replay({}, created, Position(0))
        self.dispatcher = QueueDispatcher(self.state["q"], self.now, lambda: 0.0)
        self.model, self.committed = Model(rules), Model(rules)

    @property
    def now(self):
        return ClockReading(self.now_ms, self.now_ms + WALL_AHEAD_MS)

    @rule(
        jobs=st.lists(
            st.tuples(st.integers(0, 2), st.integers(0, 3), st.none() | DURATIONS),
            min_size=1,
            max_size=4,
        )
    )
    def admit(self, jobs):
        for key, priority, life_ms in jobs:
            id_, self.model.admitted = self.model.admitted, self.model.admitted + 1
            expires_at_ms = self.now.wall_ms + life_ms if life_ms else 0
            self.dispatcher.admit(
                MessageRange(1, 0, id_, 10, key, priority, 0, expires_at_ms), self.now
            )
            self.model.jobs.append(Job(id_, key, priority, self.now_ms + (life_ms or 1e9)))

    @precondition(lambda self: allows_message_runs(self.dispatcher.config))
    @rule(keys=st.lists(st.integers(0, 2), min_size=1, max_size=7))
    def admit_a_run(self, keys):
        first, self.model.admitted = self.model.admitted, self.model.admitted + len(keys)
        self.dispatcher.admit(MessageRange(1, 0, first, 10, 0, 0, 0, 0, len(keys)), self.now)
        self.model.jobs += [Job(id_, key, 0, 1e9) for id_, key in enumerate(keys, first)]

    @rule(duration_ms=st.sampled_from([0, 99, 100, 200, 400]))
    def pass_time(self, duration_ms):
        self.now_ms += duration_ms
        self.dispatcher.process_timers(self.now)
        self.model.tick(self.now_ms)

    @rule(
        count=st.integers(1, 4),
        lease_ms=DURATIONS,
        several_per_key=st.booleans(),
        session=st.integers(0, 2),
    )
    def receive(self, count, lease_ms, several_per_key, session=0):
        self.pass_time(0)
        lease, lessee = (
            self.dispatcher.head.revision + 1,
            LeaseOptions(lease_ms, None, several_per_key, session),
        )
        told = [
            (id_, each.delivery.attempts, each.is_redelivery)
            for each in self.dispatcher.lease(count, lessee, self.now)
            for id_ in range(each.id, each.id + each.message.length)
        ]
        assert told == self.model.lease(count, lease, lessee, self.now_ms)
        self.commit()  # A worker gets its receipts only after that.
        self.receipts += [(id_, lease) for id_, _, _ in told]

    @precondition(lambda self: self.receipts)
    @rule(
        ages=st.lists(st.integers(0, 5), min_size=1, max_size=3),
        how=st.sampled_from(["ACK", "NACK", "NACK", "REJECT", "RELEASE", "EXTEND"]),
        duration_ms=st.none() | st.just(0) | DURATIONS,
        length=st.integers(1, 4),
    )
    def settle(self, ages, how, duration_ms, length=1):
        """Receipts may be old, used already, or never issued."""
        if how == "REJECT" and not self.model.rules.has_dead_letter_topic:
            return  # The service refuses it before the dispatcher sees it.
        if how == "EXTEND" and any(job.session for job in self.model.jobs):
            duration_ms = duration_ms or 100  # The model does not keep a session's usual length.
        settlement = pb.Settlement(disposition=f"DISPOSITION_{how}", duration_ms=duration_ms)
        for age in ages:
            first, lease = self.receipts[-1 - age % len(self.receipts)]
            ids, now_ms = range(first, first + length), self.now_ms
            expected = [
                self.model.settle(id_, lease, settlement.disposition, duration_ms, now_ms)
                for id_ in ids
            ]
            assert self.dispatcher.settle(ids, lease, settlement, self.now) == expected

    @rule(session=st.integers(1, 2))
    def disconnect(self, session):
        self.dispatcher.end_stream_leases(session, self.now)
        for job in self.model.jobs:
            if job.phase == LEASED and job.session == session:
                self.model.fail(job, 0, self.now_ms)

    @rule(back=st.integers(1, 6))
    def trim(self, back):
        start = self.model.admitted - back
        gone = [j for j in self.model.jobs if j.id < start and j.phase in (READY, DELAYED)]
        assert self.dispatcher.drop_waiting_below((1, 0), start) == len(gone)
        self.model.jobs = [job for job in self.model.jobs if job not in gone]
        self.model.deleted += len(gone)

    @rule(
        key=st.integers(0, 2),
        how=st.sampled_from(["NACK", "REJECT", "RELEASE"]),
        wait_ms=st.sampled_from([0, 100, 200]),
    )
    def fail_the_first_of_two(self, key, how, wait_ms):
        """Single steps seldom reach the states in which order by key and backoff matter."""
        self.admit([(key, 3, None)] * 2)
        before = len(self.receipts)
        self.receive(2, 500, several_per_key=True)
        if received := len(self.receipts) - before:
            self.settle([received - 1], how, None)
        self.pass_time(wait_ms)

    @rule()
    def toggle_the_dead_letter_topic(self):
        rules = self.model.rules
        self.alter(replace(rules, has_dead_letter_topic=not rules.has_dead_letter_topic))

    @rule(rules=RULES)
    def alter(self, rules):
        held = self.dispatcher.open_messages
        for job in () if rules.levels == 1 and not rules.by_key else self.model.jobs:
            row = held.row_of(job.id)
            assert row is not None
            if held.messages[row].run:
                held.split_out_range(row, job.id, 1)
                held.replace_with_message(
                    job.id, held.messages[job.id]._replace(key_hash=job.key, run=0)
                )
        self.dispatcher.redefine(rules.definition(), Owner())
        self.model.rules = rules
        if not rules.has_dead_letter_topic:
            self.dispatcher.revive_dead_messages(self.now)
            for job in self.model.jobs:
                job.phase = READY if job.phase == DEAD else job.phase
            self.model.expire(self.now_ms)

    @rule()
    def commit(self):
        change = self.machine.decode(self.machine.encode(self.dispatcher.next_change(self.now, {})))
        assert self.machine.decide(self.state, change).response
        self.state = self.machine.replay(self.state, change, Position(0))
        self.committed = deepcopy(self.model)

    @rule(from_snapshot=st.booleans())
    def fail_over(self, from_snapshot):
        """What was not committed is lost, and each lease or delay gets its whole length again."""
        if from_snapshot:
            self.state = self.machine.restore(self.machine.snapshot(self.state))
        self.dispatcher = QueueDispatcher(self.state["q"], self.now, lambda: 0.0)
        self.model = deepcopy(self.committed)
        for job in self.model.jobs:
            job.until_ms, job.session = self.now_ms + job.duration_ms, 0
        self.model.expire(self.now_ms)

    @invariant()
    def every_message_is_in_the_same_phase(self):
        held = self.dispatcher.open_messages

        def ids_of(rows):
            return [row + n for row in rows for n in range(held.messages[row].length)]

        assert all(row == each.offset for row, each in held.messages.items())
        rows = {id_: row for row in held.messages for id_ in ids_of([row])}
        assert {id_: held.row_of(id_) for id_ in rows} == rows
        assert {id_: held.delivery_of(row)[:3] for id_, row in rows.items()} == {
            job.id: (job.phase, job.attempts, job.lease) for job in self.model.jobs
        }
        for phase, ids in enumerate(held.by_phase):
            expected = [job.id for job in self.model.jobs if job.phase == phase]
            assert (ids_of(sorted(ids)), held.counts[phase]) == (expected, len(expected))
        offered = ids_of(held.in_delivery_order(frozenset({(1, 0)}), several_per_key=False))
        assert offered == [job.id for job in self.model.offered()]
        assert held.has_deliverable() == bool(offered)

    @invariant()
    def every_message_is_in_exactly_one_count(self):
        totals, model = self.dispatcher.totals(), self.model
        for name in ("acknowledged", "expired", "deliveries", "redeliveries"):
            assert getattr(totals, name) == getattr(model, name), name
        done = totals.acknowledged + totals.expired + model.deleted
        assert done + self.dispatcher.open_messages.count == model.admitted


DispatcherAgainstModel.TestCase.settings = settings(max_examples=60, stateful_step_count=40)
TestDispatcherAgainstModel = DispatcherAgainstModel.TestCase
