"""`streamlog import rabbitmq`, with a file that `rabbitmqctl export_definitions` wrote."""

import ast
import json
import re
from itertools import product
from pathlib import Path

import pytest

from streamlog.files.small_files import UnusableFile
from streamlog.tools.rabbitmq_import.definitions import read_definitions
from streamlog.tools.rabbitmq_import.permissions import translate_pattern
from streamlog.tools.rabbitmq_import.translation import build_import_plan
from tests.support.doctor_commands import ROOT, commands_in
from tests.support.simulated.messaging_operator import operated
from tests.support.simulated.messaging_world import reason_of

FILE = Path(__file__).with_name("rabbitmq-4.2.5.json")
IMPORT = f"import rabbitmq '{FILE}'"


@pytest.fixture
def world():
    with operated() as world:
        yield world


def planned(content, vhost=None):
    return build_import_plan(
        read_definitions(content, vhost), applies_policies=True, with_users=True
    )


@pytest.mark.long
def test_the_import_needs_a_decision_routes_messages_and_can_be_repeated(world):
    assert "These lose the TTLs" in world.type(f"streamlog {IMPORT} --dry-run")
    assert "--policies apply or" in world.refusal(f"{IMPORT} --yes")
    assert "needs --yes" in world.refusal(f"{IMPORT} --policies apply")
    assert world.parts(1).cluster.view.topic("__messaging") is None
    world.json(f"{IMPORT} --policies apply --yes")
    again = world.json(f"{IMPORT} --policies apply")["definitions"]
    assert {each["state"] for each in again} == {"existing"}
    assert "5 definitions cannot" in world.refusal(f"{IMPORT} --policies ignore --dry-run")

    shop, mailer, sensor = (world.connect(1, each, "shop") for each in ("shop", "mailer", "sensor"))
    mailer.publish(b"1", exchange="events", key="order.new", headers={"vip": True})
    mailer.publish(b"2", key="mails")
    world.run(6)
    assert (mailer.drain("mails"), shop.drain("failed")) == ([b"1", b"2"], [b"1"])
    assert reason_of(mailer.get, "failed") == "PERMISSION_DENIED"
    assert reason_of(sensor.publish, b"", exchange="events") == "PERMISSION_DENIED"
    assert reason_of(shop.queue, "failed") == "DECLARATION_CONFLICT"
    assert reason_of(world.connect().queue, "celery") == "OK"


def test_the_report_names_all_that_is_left_out_and_no_secret():
    report = str(planned(FILE.read_bytes()).remarks)
    for name in ("history", "spread", "move", "w1.pidbox", "Jo Doe", "-audit", "invoices", "guest"):
        assert name in report
    assert "'mails' in 'shop': x-max-length=500" in report
    for secret in ("amqp://", *re.findall('"password_hash":"(.*?)"', FILE.read_text())):
        assert secret not in report


@pytest.mark.parametrize("encoding", ["utf-8-sig", "utf-16"])
def test_a_file_may_have_been_saved_on_windows(encoding):
    text = json.dumps(json.loads(FILE.read_text()), indent=2).replace("\n", "\r\n")
    assert repr(planned(text.encode(encoding))) == repr(planned(FILE.read_bytes()))


def test_one_virtual_host_can_be_chosen_or_named():
    steps = planned(FILE.read_bytes(), "/").steps
    assert [each.label for each in steps] == ["virtual host '/'", "queue 'celery' in '/'"]
    alone = b'{"queues": [{"name": "q", "arguments": []}]}'
    assert planned(alone, "shop").steps[1].label == "queue 'q' in 'shop'"


@pytest.mark.parametrize(
    ("content", "words"),
    [
        (b"", "not valid JSON"),
        (b'{"queues": [\n{"na', "line 2"),
        (b'{"error": "not_authorized"}', "none of RabbitMQ's"),
        (b'{"queues": 1}', "must be a list"),
        (b'{"queues": [{"name": "q"}]}', "--vhost"),
        (b'{"queues": [{"name": "q", "vhost": "/", "durable": "no"}]}', "true or false"),
        (b'{"users": [{}]}', "'name' must be text"),
    ],
)
def test_a_wrong_file_is_explained(content, words):
    with pytest.raises(UnusableFile, match=words):
        planned(content)


@pytest.mark.long
def test_acls_never_match_more_than_their_pattern_and_say_if_they_match_less():
    names = ["".join(each) for n in (1, 2, 3) for each in product("ab.", repeat=n)]
    pieces = ["", "^", "$", "a", ".", r"\.", ".*", ".+", "|", "(a|b$)", "(?!a)", "b?", "(a|)+"]
    for pattern in filter(None, map("".join, product(pieces, repeat=4))):
        matches, is_complete = translate_pattern(pattern)
        granted = {name for name in names if any(each.covers(name) for each in matches)}
        allowed = set(filter(re.compile(pattern).search, names))
        assert granted == allowed if is_complete else granted <= allowed, pattern


@pytest.mark.parametrize(
    ("exchange", "write", "expected"),
    [("x", ".*", {False}), ("x", ".+", {False, True}), ("x*", "^a", set()), ("", "^a", {False})],
)
def test_a_user_gets_its_grants_only_together_with_its_denials(exchange, write, expected):
    user = {"user": "u", "vhost": "/", "read": ".*"}
    content = {
        "permissions": [user | {"configure": "", "write": ".*"}],
        "topic_permissions": [user | {"exchange": exchange, "write": write}],
    }
    steps = planned(json.dumps(content).encode()).steps
    assert {each.entry.deny for each in steps if each.kind == "ACL"} == expected


@pytest.mark.long
def test_existing_users_are_warned_about_and_the_importer_is_denied_nothing(world, tmp_path):
    world.user("sensor", "ALL exchange")
    names, limit = (
        ("admin", "sensor", "fresh"),
        {"vhost": "/", "exchange": "x", "write": "^a", "read": ".*"},
    )
    content = {
        "users": [{"name": each} for each in names],
        "topic_permissions": [{"user": each, **limit} for each in names],
    }
    (file := tmp_path / "users.json").write_text(json.dumps(content))
    remarks = world.json(f"import rabbitmq '{file}' --yes")["remarks"]
    for words, expected in {
        "cannot log in yet": ["fresh"],
        "Warning": ["sensor"],
        "your own": ["admin"],
        "become denials": ["sensor", "fresh"],
    }.items():
        (subjects,) = [str(each["subjects"]) for each in remarks if words in each["explanation"]]
        assert [each for each in names if each in subjects] == expected
    entries = world.complete(world.client.admin().describe_access())
    assert {e.principal for e in entries if getattr(e, "deny", False)} == {
        "User:sensor",
        "User:fresh",
    }


@pytest.mark.long
def test_the_commands_that_reports_and_errors_name_exist():
    mentions = {
        mention
        for folder in ("tools/rabbitmq_import", "cli/imports", "cli/messaging")
        for path in (ROOT / "streamlog" / folder).glob("*.py")
        for node in ast.walk(ast.parse(path.read_text()))
        if isinstance(node, ast.Constant)
        for mention in re.findall("'(streamlog [^']*)", str(node.value))
    }
    assert "acl delete" in commands_in("\n".join(mentions))
