"""The notes about records that retention deletes at once say what to do."""

import logging

import pytest

from streamlog.tools.client_events import EventNoteHandler


@pytest.mark.parametrize(
    ("event", "remedy"),
    [
        ("records_expired_already", "'streamlog topic alter old --set retention.ms=unlimited'"),
        ("timestamps_look_like_seconds", "--timestamp-format s"),
    ],
)
def test_the_note_has_a_remedy(event, remedy):
    notes: list[str] = []
    fields = {"msg": event, "topic": "old", "timestamp_ms": 1_767_225_600, "retention_ms": 1_000}
    EventNoteHandler(notes.append, event).emit(logging.makeLogRecord(fields))
    assert remedy in notes[0]
