"""An import continues from the checkpoints that any release has written."""

import pytest

from streamlog.tools.kafka_import.checkpoints import AppendIntent, ImportCheckpoint

RELEASED = (
    '{"source_identity":"é-id","topic_id":3,"position":10,"end":8,'
    '"intents":[{"runs":[[10,12],[14,15]],"digest":"ab"}],"last_runs":[[7,10]],"last_end":8,'
    '"maps_from":7,"foreign_from":null,"version":1}'
).encode()


def test_the_released_form_is_read_and_written():
    checkpoint = ImportCheckpoint(
        "é-id", 3, 10, 8, (AppendIntent(((10, 12), (14, 15)), "ab"),), ((7, 10),), 8, 7
    )
    assert ImportCheckpoint.from_json(RELEASED) == checkpoint
    assert checkpoint.to_json() == RELEASED


@pytest.mark.parametrize(
    "value",
    [
        b"",
        b"\xff",
        b"[]",
        b"{}",
        b"null",
        pytest.param(b"[" * 100_000, id="deeply nested"),
        RELEASED.replace(b'"version":1', b'"version":2'),
        RELEASED.replace(b'"position":10', b'"position":"10"'),
        RELEASED.replace(b"[7,10]", b"[7]"),
    ],
)
def test_anything_else_is_refused(value):
    with pytest.raises(ValueError):  # noqa: PT011 - the message is not shown
        ImportCheckpoint.from_json(value)
