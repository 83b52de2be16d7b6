"""A queue that postpones messages delivers each one once and in the order of its key.

The model is the log itself, with the set of offsets that were acknowledged or deleted.
"""

from functools import partial

from hypothesis import settings
from hypothesis import strategies as st
from hypothesis.stateful import RuleBasedStateMachine, initialize, invariant, rule

from replication.types import Position
from streamlog.model.settings.queue import PRIORITY_LEVELS_MAX
from streamlog.queues.core.dispatcher import ClockReading, QueueDispatcher
from streamlog.queues.core.open_messages import LeaseOptions
from streamlog.queues.core.state import LEASED, MessageRange, QueueMachine
from streamlog.queues.v1.owner_pb2 import Owner
from streamlog.queues.v1.queues_pb2 import QueueChange, QueueHead
from streamlog.v1 import queue_service_pb2 as pb

AT, NOW = (1, 0), ClockReading(0, 0)


def definition(max_open):
    return pb.QueueDefinition(settings={"order": "key", "max.open": str(max_open)})


class PostponingAgainstLog(RuleBasedStateMachine):
    @initialize(max_open=st.integers(1, 8))
    def create(self, max_open):
        self.machine, self.log, self.done = QueueMachine(), [], set()
        head = QueueHead(name="q", revision=1)
        created = QueueChange(head=head, definition=definition(max_open))
        self.state = self.machine.replay({}, created, Position(0))
        self.queue = QueueDispatcher(self.state["q"], NOW, lambda: 0.0)
        self.queue.set_cursor(AT, (0,) * PRIORITY_LEVELS_MAX)
        self.commit()

    @rule(sent=st.lists(st.tuples(st.integers(1, 3), st.integers(0, 1)), min_size=3, max_size=9))
    def send(self, sent):
        for key, priority in sent:
            self.log.append(MessageRange(*AT, len(self.log), 10, key, priority, 0, 0))
            self.read()

    @rule()
    def read(self):
        offset = self.queue.cursors[AT][0]
        rows = self.log[offset:][: self.queue.open_messages.room(0, is_wanted=True)]
        self.queue.admit_or_postpone(rows, NOW)
        self.queue.advance_cursor(AT, (offset + len(rows),) * PRIORITY_LEVELS_MAX, len(rows))

    @rule(length=st.integers(1, 6))
    def read_again(self, length):
        postponed = self.queue.postponed
        if key := next(postponed.keys_with_room(), None):
            postponed.move_to_back(key)
            start, admit = postponed.first_postponed_offset(key), partial(self.queue.admit, now=NOW)
            assert start is not None
            offsets = range(start, start + length)
            assert postponed.resume(AT, offsets, self.log[start:][:length], admit) == 0

    @rule(stuck=st.integers(0, 3))
    def work(self, stuck):
        for each in self.queue.lease(3, LeaseOptions(1_000), NOW):
            key = each.message.key_hash
            waiting = (m for m in self.log if m.key_hash == key and m.offset not in self.done)
            assert each.message == next(waiting)
        for id_ in list(self.queue.open_messages.by_phase[LEASED]):
            if (message := self.queue.open_messages.messages[id_]).key_hash != stuck:
                how, lease = (
                    pb.Settlement(disposition="DISPOSITION_ACK"),
                    self.queue.open_messages.delivery_of(id_).lease,
                )
                self.queue.settle(range(id_, id_ + 1), lease, how, NOW)
                self.done.add(message.offset)

    @rule(max_open=st.integers(1, 8))
    def alter(self, max_open):
        self.queue.redefine(definition(max_open), Owner())

    @rule()
    def commit(self):
        change = self.machine.decode(self.machine.encode(self.queue.next_change(NOW, {})))
        self.state = self.machine.replay(self.state, change, Position(0))
        self.committed = set(self.done)
        unfinished = (m.offset for m in self.log if m.offset not in self.done)
        assert self.state["q"].first_unfinished()[AT] <= next(unfinished, len(self.log))

    @rule(from_snapshot=st.booleans())
    def fail_over(self, from_snapshot):
        if from_snapshot:
            self.state = self.machine.restore(self.machine.snapshot(self.state))
        self.queue, self.done = (
            QueueDispatcher(self.state["q"], NOW, lambda: 0.0),
            set(self.committed),
        )

    @invariant()
    def every_message_is_counted_once(self):
        unread = self.queue.unread_count(AT, len(self.log))
        assert len(self.done) + self.queue.open_messages.count + unread == len(self.log)

    def teardown(self):
        for _ in range(2 * len(getattr(self, "log", ()))):
            self.read_again(6)
            self.read()
            self.work(0)
        assert not hasattr(self, "log") or len(self.done) == len(self.log)


PostponingAgainstLog.TestCase.settings = settings(max_examples=30, stateful_step_count=30)
TestPostponingAgainstLog = PostponingAgainstLog.TestCase
