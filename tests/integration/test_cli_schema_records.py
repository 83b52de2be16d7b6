"""The commands that write and print records with registered schemas, on a real node."""

import json
from decimal import Decimal

import pytest

from streamlog.client import SchemaDefinition
from streamlog.client.sync import Client
from streamlog.schemas import join_header
from tests.support.patience import PATIENT
from tests.support.processes.cli_shell import Shell
from tests.support.processes.node_processes import until

PRICE = {"type": "bytes", "logicalType": "decimal", "precision": 30, "scale": 2}
FIELDS = [
    {"name": "zip", "type": "string"},
    {"name": "price", "type": PRICE},
    {"name": "count", "type": "long", "default": 1},
]
SUBJECTS = {
    "cli-avro": SchemaDefinition(json.dumps({"type": "record", "name": "Sale", "fields": FIELDS})),
    "cli-text": SchemaDefinition('"string"'),
    "cli-long": SchemaDefinition('"long"'),
    "cli-json": SchemaDefinition('{"properties": {"n": {"type": "integer"}}}', "JSON"),
    "cli-proto": SchemaDefinition(
        'syntax = "proto3"; message A { bool a = 1; } message B { int64 n = 1; }', "PROTOBUF"
    ),
}
LARGE = "12345678901234567890.12"
SALE = {"zip": "0150", "price": LARGE, "count": 1}
ALL = ("--from", "start:end")


@pytest.fixture(scope="module")
def client(bootstrap):
    with Client(bootstrap, policy=PATIENT) as made:
        for subject, schema in SUBJECTS.items():
            made.admin().register_schema(subject, schema)
        yield made


@pytest.fixture
def shell(client, bootstrap, tmp_path):
    return Shell(bootstrap, tmp_path)


def produce_sale(shell, topic):
    subjects = ("--value-subject=cli-avro", "--key-subject=cli-text")
    line = f'42={{"zip": "0150", "price": {LARGE}}}\n'
    shell.ok("produce", topic, "--key-separator==", *subjects, stdin=line)


def stored(client, topic):
    return [(each.key, each.value) for each in client.read(topic)]


def test_json_goes_in_by_a_subject_and_comes_out_decoded(shell, client, topic):
    produce_sale(shell, topic)
    ((key, value),) = stored(client, topic)
    assert client.deserializer().decode(key) == "42"
    assert client.deserializer().decode(value)["price"] == Decimal(LARGE)
    printed = shell.ok("consume", topic, *ALL, "-f", "%k %k{json} %v{hex} %v")
    assert printed == f'42 "42" {value.hex()} {json.dumps(SALE)}'


def test_a_copy_is_exact_unless_it_is_encoded_again(shell, client, topic):
    produce_sale(shell, topic)
    shell.ok("produce", topic, "--value-subject=cli-proto", "--value-message=B", stdin='{"n": 5}')
    of_json, of_proto = (client.serializer(each).schema_id for each in ("cli-json", "cli-proto"))
    odd = [
        join_header(of_json, b'{ "n": 1, "half": "\\ud800" }'),
        join_header(of_proto, b"\x00\x08\x01\x78\x07"),  # It has a field that the schema lacks.
    ]
    undecoded = [
        join_header(of_json, b'{"n": "x"}'),
        join_header(2**30, b"\xff"),
        bytes(8),
        b"a",
        None,
    ]
    client.producer().append_batch(topic, 0, odd + undecoded)
    done = shell.run("consume", topic, *ALL, "-o", "json")
    lines = done.stdout.splitlines()
    values = [SALE, {"n": 5}, {"n": 1, "half": "\ud800"}, {"a": True}]
    assert [json.loads(each)["value"] for each in lines[:4]] == values
    assert json.loads(lines[1])["value_schema_id"] == of_proto
    (only_note,) = done.stderr.splitlines()
    assert f"does not match schema {of_json}. The field 'n'" in only_note
    plain = shell.ok("consume", topic, *ALL, "-o", "json", "--no-decode")
    assert plain.splitlines()[4:] == lines[4:]
    assert "schema_id" not in plain

    copy = client.admin().create_topic(f"{topic}-copy").name
    copied = shell.run("produce", copy, "-f", "json", stdin=done.stdout)
    assert stored(client, copy) == stored(client, topic)
    assert 'changes to "value" have no effect' in copied.stderr
    assert "not stored" not in copied.stderr
    changed = lines[0].replace("0150", "9999")
    shell.ok("produce", copy, "-f", "json", "--value-subject=cli-avro", stdin=changed)
    key, value = stored(client, copy)[-1]
    assert (key, client.deserializer().decode(value)["zip"]) == (
        stored(client, topic)[0][0],
        "9999",
    )


def test_csv_rows_are_encoded_and_an_error_names_the_line_and_the_field(shell, client, topic):
    rows = "zip,price,count\nA1,1.50,7\nB2,2,\n1234,3,9\n"
    options = (
        "-f",
        "csv",
        "--value-subject=cli-avro",
        "--key-field=count",
        "--key-subject=cli-long",
    )
    done = shell.run("produce", topic, *options, stdin=rows)
    assert done.returncode == 1
    for words in ("line 4", "The field 'zip'", "--column-type 'zip=string'", "--from-line 4"):
        assert words in " ".join(done.stderr.split())
    shell.ok("produce", topic, *options, "--from-line=4", "--column-type=zip=string", stdin=rows)
    assert shell.ok(
        "consume", topic, "--group", topic, "--exit", "-f", r"%k %v\n"
    ).splitlines() == [
        '7 {"zip": "A1", "price": "1.50", "count": 7}',
        ' {"zip": "B2", "price": "2.00", "count": 1}',
        '9 {"zip": "1234", "price": "3.00", "count": 9}',
    ]


@pytest.mark.parametrize(
    ("options", "line", "words"),
    [
        (
            "--value-subject=cli-json",
            '{"n": "x"}',
            "line 1 is not a valid record: its value does not",
        ),
        ("--value-subject=cli-json", '{"n": ', "its value is not JSON"),
        ("--value-subject=cli-text --key=x --key-subject=cli-long", "a", "its key is not JSON"),
        ("--value-subject=cli-avor", "{}", "subject 'cli-avor' does not exist"),
        ("--value-subject=cli-avro --value-version=9", "{}", "its latest version is 1"),
        ("--value-subject=cli-proto --value-message=C", "{}", "messages are: A, B"),
        ("--key-version=1", "{}", "--key-version needs --key-subject"),
    ],
)
def test_bad_input_stores_nothing(shell, client, topic, options, line, words):
    done = shell.run("produce", topic, *options.split(), stdin=line)
    assert done.returncode
    assert words in " ".join(done.stderr.split())
    assert stored(client, topic) == []


def test_messages_dead_letters_and_scheduled_messages_are_decoded(shell, client, topic):
    shell.ok("queue", "create", topic, "--topic", topic)
    produce_sale(shell, topic)
    ((_, value),) = stored(client, topic)
    receive = ("queue", "receive", topic, "--timeout=30")
    assert json.loads(shell.ok(*receive)) == SALE
    assert "price" not in shell.ok(*receive, "-o", "json", "--no-decode")
    assert json.loads(shell.ok(*receive, "-o", "json", "--then=reject"))["value"] == SALE
    until(lambda: bool(client.admin().list_dead_letters(topic)), "the message is a dead letter")
    letters = client.admin().list_dead_letters(topic)
    assert '{"zip": "0150"' in shell.ok("queue", "dlq", "purge", topic, "--dry-run")
    assert json.loads(shell.ok("queue", "dlq", "list", topic, "-o", "json"))[0]["value"] == SALE
    assert json.dumps(SALE) in shell.ok("queue", "dlq", "show", topic, letters[0].id)
    client.schedule(topic, value, delay=3_600)
    assert '{"zip": "0150"' in shell.ok("schedule", "list", topic)
    listed = json.loads(shell.ok("schedule", "list", topic, "-o", "json"))
    assert listed["messages"][0]["value"] == SALE
