"""The Protobuf and JSON schemas of an archive, a subject's settings, and a topic that validates."""

import pytest

from streamlog.client import ClientError, SchemaDefinition, SchemaReference
from streamlog.client.sync import Client
from tests.support.patience import PATIENT

TOPIC = "own.validated"
SUBJECT = f"{TOPIC}-value"
MONEY = SchemaDefinition('syntax = "proto3"; message Money { int64 cents = 1; }', "PROTOBUF")
ORDER = SchemaDefinition(
    'syntax = "proto3"; import "money.proto"; message Order { Money price = 1; }',
    "PROTOBUF",
    (SchemaReference("money.proto", "money", 1),),
)
TEXT, NUMBER = (SchemaDefinition(f'{{"type":"{each}"}}', "JSON") for each in ("string", "integer"))


def fill_schemas(cluster):
    with Client(cluster.bootstrap, policy=PATIENT) as client:
        admin = client.admin()
        admin.register_schema("money", MONEY)
        admin.register_schema("order", ORDER)
        admin.alter_subject_config(SUBJECT, compatibility="NONE")
        for schema in (TEXT, NUMBER):
            admin.register_schema(SUBJECT, schema)
        admin.delete_subject(SUBJECT, version=1)
        admin.create_topic(TOPIC, partitions=1, config={"value.schema.validation": "payload"})


def check_schemas(cluster):
    with Client(cluster.bootstrap, policy=PATIENT) as client:
        admin = client.admin()
        assert admin.list_referrers("money", 1) == [admin.get_subject_version("order").schema_id]
        assert admin.find_schema("order", ORDER).version == 1
        assert admin.get_subject_config(SUBJECT).compatibility == "NONE"
        versions = admin.list_subject_versions(SUBJECT, include_deleted=True)
        assert [each.deleted for each in versions] == [True, False]
        header = b"\0" + versions[1].schema_id.to_bytes(4)
        client.producer().send(TOPIC, header + b"7")
        with pytest.raises(ClientError, match="integer"):
            client.producer().send(TOPIC, header + b'"seven"')
