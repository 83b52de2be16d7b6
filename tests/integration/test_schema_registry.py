"""`streamlog schema serve` on real nodes, with Confluent's client, plain HTTP and the commands."""

import asyncio
import json
import signal
import uuid
from contextlib import contextmanager
from dataclasses import asdict, dataclass
from datetime import UTC, datetime
from decimal import Decimal
from typing import Any

import httpx
import pytest
from confluent_kafka.schema_registry import Schema, SchemaReference, SchemaRegistryClient
from confluent_kafka.schema_registry.avro import AvroDeserializer, AvroSerializer
from confluent_kafka.schema_registry.error import SchemaRegistryError
from confluent_kafka.schema_registry.json_schema import JSONDeserializer, JSONSerializer
from confluent_kafka.schema_registry.protobuf import ProtobufDeserializer, ProtobufSerializer
from confluent_kafka.serialization import MessageField, SerializationContext

from streamlog.client import Security
from streamlog.client.sync import Admin, Client
from streamlog.tools.local_cluster import LocalCluster
from streamlog.v1.schedule_service_pb2 import ScheduleRequest
from tests.support.avro_schemas import BREAKING, FIRST, MONEY, PRICED, SECOND, record
from tests.support.patience import PATIENT
from tests.support.processes.cli_shell import TIMEOUT_S, Shell
from tests.support.simulated.closed_world import acl

PASSWORD = "correct:hörse battery"


@contextmanager
def serving(shell, *options):
    """Yield the URL of a gateway, and check that it ends cleanly."""
    process = shell.start("schema", "serve", "--bind=127.0.0.1:0", *options)
    try:
        line = process.stdout.readline().decode()
        assert "schema.registry.url=" in line, process.stderr.read()
        yield line.strip().partition("=")[2]
    finally:
        process.send_signal(signal.SIGINT)
        _, errors = process.communicate(timeout=TIMEOUT_S)
    assert (process.returncode, b"Traceback" in errors) == (0, False), errors
    assert PASSWORD.encode() not in errors


@pytest.fixture(scope="module", autouse=True)
def no_proxy():
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("no_proxy", "*")
        yield


@pytest.fixture(scope="module")
def shell(bootstrap, tmp_path_factory):
    with Admin(bootstrap, policy=PATIENT) as admin:
        admin.list_subjects()  # A slow machine may need long to create the topic.
    return Shell(bootstrap, tmp_path_factory.mktemp("shell"))


@pytest.fixture(scope="module")
def url(shell):
    with serving(shell) as found:
        yield found


@pytest.fixture
def registry(url):
    with SchemaRegistryClient({"url": url, "timeout": TIMEOUT_S}) as client:
        yield client


@pytest.fixture
def http(url):
    with httpx.Client(base_url=url, timeout=TIMEOUT_S) as client:
        yield client


@pytest.fixture
def name():
    return f"s-{uuid.uuid4().hex[:8]}"


@pytest.fixture(scope="module")
def secured(tmp_path_factory):
    """The URL of a gateway for a secured node, and that node's administrator."""
    cluster = LocalCluster(tmp_path_factory.mktemp("secured"), 1, secure=True)
    try:
        asyncio.run(cluster.start())
        login = Security(ca_file=cluster.ca_file, user="admin", password_file=cluster.password_file)
        shell = Shell(cluster.bootstrap, cluster.directory)
        # The gateway must not lend its own login to its callers.
        shell.environment |= {
            "STREAMLOG_USER": "admin",
            "STREAMLOG_PASSWORD_FILE": str(cluster.password_file),
        }
        with (
            Admin(cluster.bootstrap, security=login, policy=PATIENT) as admin,
            serving(shell, f"--ca-file={cluster.ca_file}") as found,
        ):
            admin.list_subjects()
            yield found, admin
    finally:
        cluster.kill_all()


def avro(definition, *references):
    return Schema(definition.text, "AVRO", list(references))


def code_of(response):
    body = response.json()
    assert str(body["error_code"]).startswith(str(response.status_code)), body
    assert body["message"]
    return body["error_code"]


def round_trip(bootstrap, topic, serializer, deserializer, value):
    context = SerializationContext(topic, MessageField.VALUE)
    with Client(bootstrap, policy=PATIENT) as client:
        client.producer().send(topic, serializer(value, context))
        return deserializer(list(client.read(topic))[-1].value, context)


@pytest.fixture
def reader(url):
    """A second client, which has nothing in its cache."""
    with SchemaRegistryClient({"url": url, "timeout": TIMEOUT_S}) as client:
        yield client


@pytest.mark.quick
def test_the_avro_serializer_evolves_a_schema(bootstrap, topic, registry, reader):
    newer = AvroDeserializer(reader, SECOND.text)
    first = AvroSerializer(registry, FIRST.text)
    assert round_trip(bootstrap, topic, first, newer, {"id": 1}) == {"id": 1, "note": ""}
    value = {"id": 2, "note": "tea"}
    assert (
        round_trip(bootstrap, topic, AvroSerializer(registry, SECOND.text), newer, value) == value
    )
    for option in ({}, {"use.latest.version": True}):
        known = AvroSerializer(reader, SECOND.text, conf={"auto.register.schemas": False, **option})
        assert round_trip(bootstrap, topic, known, AvroDeserializer(reader), value) == value
    with pytest.raises(SchemaRegistryError, match="amount") as refused:
        round_trip(bootstrap, topic, AvroSerializer(registry, BREAKING.text), newer, {})
    assert refused.value.http_status_code == 409


def test_the_avro_serializer_follows_references(bootstrap, topic, registry, reader, name):
    registry.register_schema(name, avro(MONEY))
    serializer = AvroSerializer(registry, avro(PRICED, SchemaReference("Money", name, 1)))
    value = {"price": {"cents": 250}}
    assert round_trip(bootstrap, topic, serializer, AvroDeserializer(reader), value) == value
    assert registry.get_referenced_by(name) == [
        reader.get_latest_version(f"{topic}-value").schema_id
    ]


def test_the_protobuf_serializer_registers_its_imports(bootstrap, topic, registry, reader):
    value = ScheduleRequest(topic="t", due={"delay_ms": 5}, headers=[{"name": "n", "value": b"v"}])
    deserializer = ProtobufDeserializer(ScheduleRequest, schema_registry_client=reader)
    latest = {"auto.register.schemas": False, "use.latest.version": True}
    for client, conf in (
        (registry, {}),
        (reader, {"auto.register.schemas": False}),
        (reader, latest),
    ):
        serializer = ProtobufSerializer(ScheduleRequest, client, conf)
        assert round_trip(bootstrap, topic, serializer, deserializer, value) == value
    stored = registry.get_latest_version(f"{topic}-value").schema
    assert "message ScheduleRequest" in stored.schema_str
    assert "streamlog/v1/record.proto" in [each.subject for each in stored.references]


@dataclass
class Sale:
    item: str
    price: Decimal
    at: datetime
    note: str | None = None


def test_the_client_and_confluents_serializers_read_each_other(bootstrap, topic, registry, reader):
    sale = Sale("tea", Decimal("4.5"), datetime(2030, 1, 31, tzinfo=UTC))
    as_json = {**asdict(sale), "price": "4.5", "at": sale.at.isoformat()}
    request = ScheduleRequest(topic="t", headers=[{"name": "n", "value": b"v"}])
    with Client(bootstrap, policy=PATIENT) as client:
        for kind, value, fields, theirs, read in (
            ("AVRO", sale, asdict(sale), AvroSerializer, AvroDeserializer(reader)),
            ("JSON", sale, as_json, JSONSerializer, JSONDeserializer(None, None, reader)),
            (
                "PROTOBUF",
                request,
                request,
                ProtobufSerializer,
                ProtobufDeserializer(ScheduleRequest, schema_registry_client=reader),
            ),
        ):
            context = SerializationContext(f"{topic}-{kind}", MessageField.VALUE)
            ours = client.serializer(f"{topic}-{kind}-value", type(value), schema_type=kind)
            with client.producer(value_serializer=ours) as producer:
                producer.send_nowait(topic, value)
            *_, stored = client.read(topic)
            assert read(stored.value, context) == fields
            text = client.admin().get_schema(ours.schema_id).text
            arguments = {"AVRO": (registry, text), "JSON": (text, registry)}
            data = theirs(*arguments.get(kind, (ScheduleRequest, registry)))(fields, context)
            assert data[:5] == stored.value[:5]
            offset = client.producer().send(topic, data).offset
            deserializer = client.deserializer(type(value))
            (record,) = client.read(topic, start=offset, value_deserializer=deserializer)
            assert record.value == deserializer.decode(data) == value


def test_the_json_serializer_follows_references(bootstrap, topic, registry, reader, name):
    registry.register_schema(name, Schema('{"type": "integer", "minimum": 0}', "JSON"))
    order = {"title": "Order", "type": "object", "properties": {"id": {"$ref": "id.json"}}}
    schema = Schema(json.dumps(order), "JSON", [SchemaReference("id.json", name, 1)])
    deserializer = JSONDeserializer(None, schema_registry_client=reader)
    serializer = JSONSerializer(schema, registry)
    assert round_trip(bootstrap, topic, serializer, deserializer, {"id": 1}) == {"id": 1}
    changed = json.dumps({**order, "properties": {"id": {"type": "string"}}})
    assert not registry.test_compatibility(f"{topic}-value", Schema(changed, "JSON"))


def test_confluents_client_manages_a_subject(registry, reader, name):
    name += "/with spaces, ü and %2F"
    ids = [registry.register_schema(name, avro(each)) for each in (FIRST, SECOND)]
    assert reader.get_schema_types() == ["AVRO", "PROTOBUF", "JSON"]
    assert reader.get_contexts() == ["."]
    assert reader.get_subjects(subject_prefix=name) == [name]
    assert (reader.get_versions(name), reader.get_versions(name, offset=1)) == ([1, 2], [2])
    assert json.loads(reader.get_schema(ids[0]).schema_str) == json.loads(FIRST.text)
    assert reader.lookup_schema(name, avro(FIRST)).version == 1
    assert reader.get_version(name, 2).schema_id == ids[1]
    assert name in reader.get_subjects_by_schema_id(ids[1])
    assert (name, 2) in [
        (each.subject, each.version) for each in reader.get_schema_versions(ids[1])
    ]
    assert not reader.test_compatibility_all_versions(name, avro(BREAKING), verbose=True)
    assert reader.get_compatibility() == "BACKWARD"
    assert registry.set_compatibility(name, "none") == {"compatibility": "NONE"}
    assert reader.test_compatibility(name, avro(BREAKING))
    assert registry.delete_config(name).compatibility_level.value == "NONE"
    assert (registry.update_mode(name, "READONLY"), reader.get_mode(name)) == ("READONLY",) * 2
    assert (registry.delete_mode(name), reader.get_global_mode()) == ("READONLY", "READWRITE")
    assert registry.delete_version(name, 1) == 1
    assert reader.get_versions(name, deleted_only=True) == [1]
    assert registry.delete_subject(name) == [2]
    assert reader.get_subjects(subject_prefix=name, deleted_only=True) == [name]
    assert registry.delete_subject(name, permanent=True) == [1, 2]


def test_each_refusal_has_confluents_code(http, name):
    subject, first = f"/subjects/{name}", {"schema": FIRST.text}
    versions = f"{subject}/versions"
    uses = [{"name": "Money", "subject": f"{name}-money", "version": -1}]
    for method, path, body, expected in (
        ("GET", versions, None, 40401),
        ("POST", versions, {**first, "id": -1, "version": 0, "metadata": {"tags": None}}, 200),
        ("GET", f"{versions}/2", None, 40402),
        ("GET", "/schemas/ids/2000000000", None, 40403),
        ("GET", f"/schemas/ids/{'9' * 5_000}", None, 40403),
        ("POST", subject, {"schema": SECOND.text}, 40403),
        ("DELETE", f"{subject}?permanent=true", None, 40405),
        ("DELETE", f"{versions}/1?permanent=true", None, 40407),
        ("GET", f"/config/{name}", None, 40408),
        ("GET", f"/config/{name}?defaultToGlobal=true", None, 200),
        ("GET", f"/mode/{name}", None, 40409),
        ("POST", versions, {"schema": BREAKING.text}, 40901),
        ("POST", versions, {"schema": "{"}, 42201),
        ("POST", versions, {"schema": {"type": "int"}}, 42201),
        ("POST", versions, {"schema": "[" * 100_000}, 42201),
        ("POST", versions, {**first, "schemaType": "XML"}, 42201),
        ("POST", versions, {**first, "references": [1]}, 42201),
        ("POST", versions, {"schema": PRICED.text, "references": uses}, 42201),
        ("GET", f"{versions}/0", None, 42202),
        ("PUT", "/config", {"compatibility": "STRICT"}, 42203),
        ("PUT", "/config", {"compatibility": "NONE", "alias": "other"}, 422),
        ("PUT", "/mode", {}, 42204),
        ("POST", versions, {"schema": SECOND.text, "id": 77}, 42205),
        ("POST", versions, {"schema": '"int"', "version": 9}, 42201),
        ("POST", f"{subject}-guarded/versions", {**first, "version": 1}, 200),
        ("PUT", f"/mode/{name}", {"mode": "IMPORT"}, 42205),
        ("POST", f"{subject}-money/versions", {"schema": MONEY.text}, 200),
        ("POST", f"{subject}-priced/versions", {"schema": PRICED.text, "references": uses}, 200),
        ("DELETE", f"{subject}-money", None, 42206),
        ("POST", "/subjects/:.context:a/versions", first, 42208),
        ("POST", versions, {"schema": " " * (1 << 20) + '"int"'}, 42209),
        ("POST", versions, {**first, "ruleSet": {"domainRules": [{"name": "encrypt"}]}}, 42210),
        ("DELETE", f"{versions}/latest", None, 200),
        ("DELETE", f"{versions}/1", None, 40406),
        ("DELETE", subject, None, 40404),
        ("GET", "/subjects?limit=x", None, 400),
        ("GET", "/subjects/%ff/versions", None, 400),
        ("POST", versions, [], 400),
        ("GET", "/exporters", None, 404),
        ("PATCH", "/config", None, 405),
    ):
        response = http.request(method, path, json=body)
        found = 200 if response.status_code == 200 else code_of(response)
        assert found == expected, (method, path[:80], response.text)
    for content, expected in (
        (b"[" * 100_000, 400),
        (b'{"schema": "\\ud800"}', 42201),
        (b" " * ((4 << 20) + 1), 413),
    ):
        assert code_of(http.post(versions, content=content)) == expected
    assert http.get(f"{versions}/1/schema?deleted=true").json() == json.loads(FIRST.text)


def test_web_pages_cannot_use_a_local_registry(http):
    assert code_of(http.get("/subjects", headers={"Origin": "http://example.com"})) == 40301
    assert code_of(http.get("/subjects", headers={"Host": "example.com"})) == 40301
    assert http.get("/subjects", headers={"Host": "localhost:8081"}).status_code == 200
    assert http.get("/health", headers={"Host": "example.com"}).text == "ok\n"


def test_each_caller_has_the_permissions_of_its_own_login(secured, name):
    url, admin = secured
    admin.create_user(name, PASSWORD)
    admin.alter_access(put=[acl(name, f"{each} subject {name}") for each in ("READ", "WRITE")])
    key = admin.create_api_key(name)
    admin.register_schema(f"{name}-other", FIRST)
    conf = {"url": url, "basic.auth.user.info": f"{name}:{PASSWORD}", "timeout": TIMEOUT_S}
    with SchemaRegistryClient(conf) as registry:
        registry.register_schema(name, avro(FIRST))
    logins: list[dict[str, Any]] = [
        {"auth": (name, PASSWORD)},
        {"auth": (key.key_id, key.token)},
        {"headers": {"Authorization": f"Bearer {key.token}"}},
    ]
    with httpx.Client(base_url=url, timeout=TIMEOUT_S) as http:
        for login in logins:
            assert http.get("/subjects", **login).json() == [name]
            assert code_of(http.delete(f"/subjects/{name}", **login)) == 40301
        admin.set_password(name, "another long password")
        admin.alter_access(remove=[e for e in admin.describe_access() if key.key_id in str(e)])
        headers = ("", "Basic !", "Basic YQ==", "Bearer", "Digest x")
        for login in (*logins, *({"headers": {"Authorization": each}} for each in headers)):
            refused = http.get("/subjects", **login)
            assert (code_of(refused), refused.headers["WWW-Authenticate"][:5]) == (40101, "Basic")


def test_the_commands_register_check_and_delete(shell, tmp_path, name):
    (money := tmp_path / "money.avsc").write_text(MONEY.text)
    assert f"version 1 of {name}-money" in shell.ok(
        "schema", "register", f"{name}-money", str(money)
    )
    typed = (name, "-", "--type=avro")
    uses = f"--reference=Money={name}-money:1"
    added = json.loads(shell.ok("schema", "register", *typed, uses, "-ojson", stdin=PRICED.text))
    assert shell.ok("schema", "get", name) == shell.ok(
        "schema", "get", f"--id={added['schema_id']}"
    )
    checked = shell.run("schema", "check", *typed, stdin=BREAKING.text)
    assert (checked.returncode, "amount" in checked.stdout) == (1, True)
    assert "NONE" in shell.ok("schema", "config", name, "--compatibility=none")
    assert "is compatible" in shell.ok("schema", "check", *typed, stdin=BREAKING.text)
    assert "would soft-delete 1 version" in shell.ok("schema", "delete", name, "--dry-run")
    assert "soft-deleted 1 version" in shell.ok("schema", "delete", name, "--yes")
    assert json.loads(shell.ok("schema", "versions", name, "--deleted", "-ojson"))[0]["deleted"]
    assert len(shell.ok("schema", "list", name).splitlines()) == 2
    for words, *arguments in (
        ("give --type", "register", name, "-"),
        ("cannot read", "register", name, str(tmp_path / "missing.avsc")),
        ("is not NAME=SUBJECT", "register", name, str(money), "--reference=Money"),
        ("allowed are READWRITE", "config", "--mode=open"),
        ("without a login", "import", "http://user:secret@127.0.0.1"),
    ):
        done = shell.run("schema", *arguments)
        assert (done.returncode, words in done.stderr) == (2, True), done.stderr


def test_an_import_copies_ids_deleted_versions_and_levels(secured, shell, http, tmp_path, name):
    url, source = secured
    offset = uuid.uuid4().int % 10**6 + 1_000
    money, priced = f"{name}-z", f"{name}-a"  # The referring subject is listed first.
    for subject in (money, priced):
        source.alter_subject_config(subject, mode="IMPORT", compatibility="FULL")
    source.import_schema(money, MONEY, offset + 9, version=3)
    source.import_schema(priced, FIRST, offset + 5, deleted=True)
    referring = record("price:Money", uses=[("Money", money, 3)])
    source.import_schema(priced, referring, offset + 7)
    source.create_user(name, PASSWORD)
    of_other_tests = (each for each in source.list_subjects() if name not in each.subject)
    hidden = (acl(name, f"ALL subject {each.subject}", deny=True) for each in of_other_tests)
    source.alter_access(put=[acl(name, "READ subject *"), *hidden])
    (password := tmp_path / "password").write_text(PASSWORD)
    password.chmod(0o600)
    login = (f"--source-user={name}", f"--source-password-file={password}")
    assert "status 401" in shell.run("schema", "import", url).stderr
    http.post(f"/subjects/{name}/versions", json={"schema": FIRST.text})
    assert "already has versions" in shell.run("schema", "import", url, *login).stderr
    try:
        assert "3 versions of 2 subjects" in shell.ok("schema", "import", url, *login, "--force")
        with Admin(shell.bootstrap, policy=PATIENT) as copy:
            for subject in (money, priced):
                versions = source.list_subject_versions(subject, include_deleted=True)
                assert copy.list_subject_versions(subject, include_deleted=True) == versions
                assert copy.get_subject_version(subject) == source.get_subject_version(subject)
                assert copy.get_subject_config(subject).compatibility == "FULL"
        taken = {"schema": SECOND.text, "id": offset + 20}
        assert http.post(f"/subjects/{name}/versions", json=taken).json() == {"id": offset + 20}
        source.import_schema(priced, BREAKING, offset + 20)
        source.import_schema(priced, SECOND, offset + 21)
        again = shell.run("schema", "import", url, *login)
        assert (again.returncode, "imported 4 versions" in again.stdout) == (1, True)
        assert f"version 3 of '{priced}': the id {offset + 20} belongs to another" in again.stderr
    finally:
        shell.ok("schema", "config", "--mode=READWRITE")
