"""Which histories the checkers of access convict, and which they must let pass."""

import pytest

from jepsen_like.checkers import check
from jepsen_like.checkers.history import to_json_lines
from jepsen_like.checkers.history_file import from_json_lines
from jepsen_like.checkers.recording import Recording


@pytest.mark.parametrize(
    ("story", "convicted_by"),
    [
        ("call pass", "unauthorized_calls"),
        ("call pass grant", "unauthorized_calls"),
        ("call grant pass", ""),
        ("grant revoke confirm call pass", "unauthorized_calls"),
        ("grant revoke call confirm pass", ""),
        ("grant revoke elsewhere call pass", ""),
        ("grant revoke confirm grant call pass", ""),
        ("grant confirm call refuse", "wrongful_denials"),
        ("grant confirm call unknown", ""),
        ("grant elsewhere call refuse", ""),
        ("grant confirm call revoke grant confirm refuse", ""),
        ("send deliver", "leaked_records"),
        ("grant revoke confirm send deliver", "leaked_records"),
        ("grant revoke send confirm deliver", ""),
        ("grant revoke elsewhere send deliver", ""),
    ],
)
def test_a_story_of_one_right_at_one_node(story: str, convicted_by: str) -> None:
    """Also after the way through a file."""
    recording, number = Recording(lambda: 0.0), 0
    for word in story.split():
        match word:
            case "grant" | "revoke":
                number += 1
                rights = "others right" if word == "grant" else "others"
                recording.happened("admin", "policy", 0, number=number, value=rights)
            case "confirm" | "elsewhere":
                recording.happened(
                    "admin", "confirm", 0, number=number, node=1 if word == "confirm" else 2
                )
            case "call":
                use = recording.invoke("guest", "use", 0, node=1, value="right")
            case "pass":
                recording.ok(use)
            case "refuse" | "unknown":
                (recording.fail if word == "refuse" else recording.info)(use, word)
            case "send":
                recording.ok(recording.invoke("owner", "send", 0, value="a"), offset=1)
            case "deliver":
                recording.happened("guest", "deliver", 0, node=1, value="right", offset=1)
                recording.happened("drain", "drain", 0, records=((1, "a"),))
    found = check(from_json_lines(to_json_lines(recording.history)))
    assert [violation.checker for violation in found] == convicted_by.split()
