"""A restore stores nothing that a declaration could not store at the cluster's version."""

import json

import pytest

from streamlog.backup.v1.backup_service_pb2 import RestoreStateRequest, RestoreStateResponse
from streamlog.backup.v1.state_pb2 import State
from streamlog.client import ClientError
from streamlog.messaging.catalog.state import encode_entry
from streamlog.model.cluster_version import VERSION_WITH_STREAMS, VERSION_WITH_UNCHECKED_DEFAULTS
from streamlog.model.command_failure import CommandFailed
from streamlog.model.messaging.conditions import SQL_FILTER
from streamlog.model.messaging.entries import CatalogBinding, CatalogQueue
from tests.support.cluster_versions import release_with
from tests.unit.streamlog.backup import test_saved_messaging

make_world = test_saved_messaging.make_world


def store(world, state):
    request = RestoreStateRequest(state=state.SerializeToString())
    world.complete(world.calls.call_any_node(request, RestoreStateResponse))


def catalog(entry, **arguments):
    return State(messaging=[encode_entry(entry._replace(arguments=json.dumps(arguments)))])


def test_a_node_refuses_each_piece_that_its_version_lacks(make_world, monkeypatch):
    release_with(monkeypatch, VERSION_WITH_STREAMS - 1)
    old, queue = make_world(), CatalogQueue("/", "q", 1)
    for state, refusal in (
        (catalog(queue, **{"x-requires-session": True}), "x-requires-session need .* 16"),
        (catalog(queue, **{"x-delayed-retry-min": 1}), "x-delayed-retry-min need .* 17"),
        (catalog(queue._replace(push_end="left")), "lists of Redis need .* 16"),
        (
            catalog(CatalogBinding("/", "amq.topic", "queue", "q"), **{SQL_FILTER: "a=1"}),
            "rules .* 16",
        ),
        (State(queues=[{"head": {"name": "g", "group": {}}}]), "streams need .* 16"),
        (State(queues=[{"session_states": {"a": b"1"}}]), "message sessions need .* 16"),
    ):
        with pytest.raises(ClientError, match=refusal):
            store(old, state)


def test_an_invalid_avro_default_needs_the_version_that_its_import_needs(make_world, monkeypatch):
    def piece(schema_id, default):
        field = {"name": "note", "type": "string", "default": default}
        text = json.dumps({"type": "record", "name": "R", "fields": [field]})
        return {
            "schemas": [
                {
                    "schema_id": schema_id,
                    "schema": {"schema_type": "SCHEMA_TYPE_AVRO", "text": text},
                }
            ],
            "versions": [
                {"version": {"subject": "s", "version": schema_id, "schema_id": schema_id}}
            ],
        }

    release_with(monkeypatch, VERSION_WITH_UNCHECKED_DEFAULTS - 1)
    store(old := make_world(), State(schemas=[piece(1, "")]))
    with pytest.raises(ClientError, match="invalid Avro defaults need cluster version 17"):
        store(old, State(schemas=[piece(2, None)]))


@pytest.mark.long
def test_the_command_refuses_before_it_changes_anything(world, make_world, monkeypatch):
    world.session().queue(requires_session=True)
    world.save()
    release_with(monkeypatch, VERSION_WITH_STREAMS - 1)
    old = make_world(source=world)
    with pytest.raises(CommandFailed, match=r"x-requires-session need .* 16.*--without messaging"):
        old.restore()
    assert old.topics() == {}
