"""Memory of the newest frames is bounded by bytes, not by how often lists are tidied."""

from __future__ import annotations

from streamlog.storage.segments.log_state import StateUndo
from streamlog.storage.segments.log_tail import (
    TAIL_FRAMES_MAX,
    LogTail,
    TailFrame,
    TailMemoryBudget,
)

FRAME_BYTES = 10_000
LIMIT_BYTES = 30 * FRAME_BYTES


def frame(number: int, undo: StateUndo) -> TailFrame:
    return TailFrame(0, number * FRAME_BYTES, number, number + 1, bytes(FRAME_BYTES), 0, 0, undo)


def test_what_left_the_budget_is_freed_at_once() -> None:
    """Over several tails, each with fewer frames than it takes to tidy its list, the bytes that
    frames still hold stay within the budget (250 frames of each were kept once)."""
    memory = TailMemoryBudget(LIMIT_BYTES)
    tails = [LogTail(memory) for _ in range(4)]
    undo = StateUndo(data_end=0, producer=None)
    made: list[TailFrame] = []
    for number in range(200):
        for tail in tails:
            made.append(frame(number, undo))
            tail.push(made[-1])
            tail.mark_written(tail.next_frames_to_write(1 << 40, 1 << 20, 16))
    held = sum(len(each.frame) for each in made)
    assert held <= LIMIT_BYTES
    newest = tails[0].read_frames(199, 200, 1 << 20)
    assert [len(one) for one in newest] == [FRAME_BYTES]


def test_a_tail_keeps_no_object_of_the_frames_that_have_left_it() -> None:
    """A node has thousands of tails, and the budget does not count such objects."""
    tail = LogTail(TailMemoryBudget(0))
    for number in range(100):
        tail.push(frame(number, StateUndo(data_end=0, producer=None)))
        tail.mark_written(tail.next_frames_to_write(1 << 40, 1 << 20, 16))
    assert not tail._frames


def test_the_frames_of_deleted_logs_do_not_pile_up() -> None:
    """They leave the budget, so its limit on bytes would never evict them."""
    memory = TailMemoryBudget()
    tail = LogTail(memory)
    for number in range(TAIL_FRAMES_MAX + 10):
        tail.push(made := frame(number, StateUndo(data_end=0, producer=None)))
        tail.mark_written([made])
        tail.clear()
        assert not made.frame
    assert len(memory._written_frames) == TAIL_FRAMES_MAX


def test_a_tail_with_a_limit_of_its_own_does_not_displace_the_others() -> None:
    memory, undo = TailMemoryBudget(LIMIT_BYTES), StateUndo(data_end=0, producer=None)
    other, limited = LogTail(memory), LogTail(memory)
    other.push(frame(0, undo))
    other.mark_written(other.next_frames_to_write(1 << 40, 1 << 20, 16))
    for number in range(100):
        limited.pop_from(number)
        for each in (number, number + 1):
            limited.push(frame(each, undo))
        limited.mark_written(limited.next_frames_to_write(1 << 40, 1 << 20, 16), 3 * FRAME_BYTES)
    assert [len(each.frames_from(0)) for each in (other, limited)] == [1, 3]
