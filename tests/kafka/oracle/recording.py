"""All conversations, what Kafka answered in them, and where two sets of answers disagree."""

import json
import uuid
from pathlib import Path

from streamlog.protocols.kafka.errors import ErrorCode
from tests.kafka.oracle import access, admin, groups, records, share, transactions
from tests.kafka.oracle.conversation import NEWEST, OLDEST, Conversation

CONVERSATIONS = {
    each.__name__: each
    for part in (records, admin, groups, share, access, transactions)
    for each in part.CONVERSATIONS
}
CODES = {code.value: code.name for code in ErrorCode}
ANSWERS = Path(__file__).with_name("answers")


def answers_of(broker, name, versions=(OLDEST, NEWEST)):
    """The versions of a step follow each other."""
    rounds = []
    for version in versions:
        conversation = Conversation(broker, version, f"o{uuid.uuid4().hex[:8]}-")
        CONVERSATIONS[name](conversation)
        rounds.append(conversation.answers().items())
    return dict(answer for step in zip(*rounds, strict=True) for answer in step)


def record(name, answers):
    """A line a step; without the answer if that is the one above."""
    lines, above = [], None
    for step, answer in answers.items():
        text = json.dumps(answer, separators=(",", ":"))
        lines.append(f"{step}\n" if text == above else f"{step}\t{text}\n")
        above = text
    (ANSWERS / f"{name}.txt").write_text("".join(lines))


def recorded(name):
    answers, above = {}, None
    for line in (ANSWERS / f"{name}.txt").read_text().splitlines():
        step, _, text = line.partition("\t")
        answers[step] = above = json.loads(text) if text else above
    return answers


def disagreements(kafka, other, path):
    """Lines of "conversation/step/field/…: Kafka's value -> the other"; "-" is a default, or absent.
    Where the error codes differ, what follows from that is left out."""
    if isinstance(kafka, dict) and isinstance(other, dict):
        keys = (
            kafka | other if kafka.get("error_code") == other.get("error_code") else ["error_code"]
        )
        for key in keys:
            yield from disagreements(kafka.get(key, "-"), other.get(key, "-"), f"{path}/{key}")
    elif kafka != other:
        if path.endswith("error_code"):
            kafka, other = CODES.get(kafka, kafka), CODES.get(other, other)
        yield f"{path}: {kafka} -> {other}"
