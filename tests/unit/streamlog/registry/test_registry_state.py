"""The registry's state machine keeps its invariants, and its stored bytes keep their meaning."""

from contextlib import suppress
from random import Random

import pytest

from replication.types import Position
from streamlog.model.errors import StreamlogError
from streamlog.registry import decisions
from streamlog.registry.state import (
    RegistryMachine,
    RegistryVersionEntry,
    SchemaContent,
    VersionReference,
)
from streamlog.v1 import schema_service_pb2 as pb

MACHINE = RegistryMachine()


def after(state, decision):
    for record in decision.records:
        state = MACHINE.replay(state, MACHINE.decode(MACHINE.encode(record)), Position(0))
    return state


def random_decision(random, state):
    subject, user = random.choice("abc"), random.choice(["", "alice"])
    references = [
        {"name": name, "subject": random.choice("abc"), "version": random.randrange(3)}
        for name in "xy"[: random.choice([0, 0, 1, 2])]
    ]
    schema = pb.Schema(
        schema_type="SCHEMA_TYPE_AVRO", text=random.choice("tuv"), references=references
    )
    match random.randrange(7):
        case 0 | 1:
            basis = decisions.collect_compatibility_inputs(state, subject, schema)
            request = pb.RegisterSchemaRequest(subject=subject, schema=schema)
            return decisions.decide_registration(request, basis, basis.source.content, user, state)
        case 2:
            imported = pb.ImportSchemaRequest(
                subject=subject,
                schema=schema,
                schema_id=random.randint(1, state.last_schema_id + 3),
                version=random.randrange(4),
                deleted=random.random() < 0.3,
            )
            basis = decisions.collect_compatibility_inputs(
                state, subject, schema, imported_id=imported.schema_id
            )
            return decisions.decide_import(imported, basis, basis.source.content, user, state)
        case 3:
            config = pb.SubjectConfig(mode=random.choice([1, 1, 4]))
            altered = pb.AlterSubjectConfigRequest(subject=subject, set=config, force=True)
            return decisions.decide_config_change(altered, user, state)
        case _:
            deleted = pb.DeleteSubjectVersionsRequest(
                subject=subject,
                version=random.choice([None, 0, 1, 2, 3]),
                permanent=random.random() < 0.5,
            )
            return decisions.decide_deletion(deleted, state, may_see=bool)


def plain(state):
    return [each if isinstance(each, int | dict) else list(each) for each in state]


@pytest.mark.parametrize("seed", range(3))
def test_any_sequence_of_commands_keeps_the_invariants(seed):
    random, state, kinds = Random(seed), MACHINE.initial(), set()
    for _ in range(400):
        with suppress(StreamlogError):
            decision = random_decision(random, state)
            kinds |= {record.WhichOneof("kind") for record in decision.records}
            before, state = state, after(state, decision)
            assert plain(MACHINE.restore(MACHINE.snapshot(state))) == plain(state)
            assert {v.schema_id for v in state.versions} == {e.schema_id for e in state.schemas}
            for entry in state.schemas:
                assert all(state.versions.get(ref[1:]) for ref in entry.content.references)
                known = before.schemas.get(entry.schema_id)
                is_import = isinstance(decision.response, pb.ImportSchemaResponse)
                is_new = is_import or entry.schema_id > before.last_schema_id
                assert known == entry or (known is None and is_new)
    assert len(kinds) == 5


def test_a_decision_refuses_a_check_that_missed_another_version():
    """Turns prevent this race within a term, but safety must not depend on them."""
    request = pb.RegisterSchemaRequest(subject="a", schema={"schema_type": 1, "text": "t"})
    state = MACHINE.initial()
    basis = decisions.collect_compatibility_inputs(state, "a", request.schema)
    state = after(
        state, decisions.decide_registration(request, basis, basis.source.content, "", state)
    )
    with pytest.raises(decisions.CompatibilityCheckOutdated):
        decisions.decide_registration(
            request, basis, basis.source.content._replace(text="u"), "", state
        )


RECORDS = [
    b"\x0a\x0c\x08\x07\x12\x05\x08\x01\x12\x01t\x1a\x01u",
    b"\x1a\x0c\x0a\x07\x0a\x01a\x10\x01\x18\x07\x12\x01u",
    b"\x0a\x13\x08\x08\x12\x0f\x08\x02\x12\x01p\x1a\x08\x0a\x01n\x12\x01a\x18\x01",
    b"\x1a\x0b\x0a\x09\x0a\x01b\x10\x02\x18\x08\x20\x01",
    b"\x2a\x0b\x0a\x01*\x12\x06\x08\x07\x10\x01\x18\x04",
    b"\x0a\x09\x08\x09\x12\x05\x08\x03\x12\x01j",
    b"\x1a\x09\x0a\x07\x0a\x01c\x10\x01\x18\x09",
    b"\x22\x05\x0a\x01c\x10\x01",
    b"\x10\x09",
]


def test_the_bytes_of_cluster_version_10_keep_their_meaning():
    state = MACHINE.initial()
    for data in RECORDS:
        state = MACHINE.replay(state, MACHINE.decode(data), Position(0))
    assert list(state.versions) == [
        RegistryVersionEntry("a", 1, 7, False, "u"),
        RegistryVersionEntry("b", 2, 8, True, ""),
    ]
    assert state.schema_content_by_id(7) == SchemaContent(pb.SCHEMA_TYPE_AVRO, "t")
    assert state.schema_content_by_id(8) == SchemaContent(
        pb.SCHEMA_TYPE_PROTOBUF, "p", (VersionReference("n", "a", 1),)
    )
    assert state.effective_config("a") == pb.SubjectConfig(
        compatibility="COMPATIBILITY_LEVEL_FULL_TRANSITIVE",
        normalize=True,
        mode="SUBJECT_MODE_IMPORT",
    )
    lists = zip(b"\x12\x12\x1a\x1a\x22", (0, 2, 1, 3, 4), strict=True)
    snapshot = b"\x08\x09" + b"".join(bytes([tag]) + RECORDS[n][1:] for tag, n in lists)
    assert MACHINE.snapshot(state) == snapshot
    with pytest.raises(ValueError, match="newer version"):
        MACHINE.replay(state, MACHINE.decode(b"\x78\x01"), Position(0))
