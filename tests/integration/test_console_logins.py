"""The console of a closed node: everybody is who they logged in as, and the node decides."""

from __future__ import annotations

import asyncio
import ssl
import uuid
from concurrent.futures import FIRST_COMPLETED, ThreadPoolExecutor, wait

import pytest

from streamlog.client import Acl, Operation, ResourceType, RoleMember, SchemaDefinition, User
from streamlog.client.sync import Client
from streamlog.schemas import join_header
from streamlog.tools.console import sessions
from streamlog.tools.console.application import PAGES
from streamlog.tools.local_cluster import ADMIN, LocalCluster
from tests.support.processes.console_process import Visitor, console, text_of
from tests.support.processes.node_processes import until

PASSWORD = "correct horse"
HIDDEN = {"topic": "hidden", "group": "hidden", "queue": "hidden", "subject": "hidden", "id": 1}


@pytest.fixture(scope="module")
def node(tmp_path_factory):
    cluster = LocalCluster(tmp_path_factory.mktemp("closed"), nodes=1, secure=True)
    try:
        asyncio.run(cluster.start())
        yield cluster
    finally:
        cluster.kill_all()


@pytest.fixture(scope="module")
def admin(node):
    with Client(node.bootstrap, security=node.security) as client:
        admin = client.admin()
        for name in ("public", "hidden"):
            admin.create_topic(name, partitions=1)
            client.producer().send(name, f"value of {name}".encode())
        admin.reset_group_offsets("hidden", {("hidden", 0): 0}, create=True)
        admin.register_schema("hidden", SchemaDefinition('"string"'))
        admin.alter_access(put=[Acl("Role:readers", Operation.READ, ResourceType.TOPIC, "public")])
        yield admin


@pytest.fixture(scope="module")
def visit(node):
    """Makes visitors of a console with HTTPS, which was started with the admin's login in reach."""
    own = node.certs / "node-1"
    https = f"--https-cert-file={own}/server.crt", f"--https-key-file={own}/server.key"
    trust = ssl.create_default_context(cafile=node.ca_file)
    with console(node.bootstrap, *https, **node.client_environment) as address:
        yield lambda: Visitor(address, verify=trust)


@pytest.fixture
def reader(admin):
    name = f"reader-{uuid.uuid4().hex[:8]}"
    admin.create_user(name, PASSWORD, roles=["readers"])
    return name


def test_without_a_login_there_is_only_the_login_page(visit):
    with visit() as visitor:
        for path in PAGES:
            assert visitor.get(path, params=HIDDEN).url.path == "/login", path
        assert visitor.submit("/topics/new", action="create", name="new").url.path == "/login"
        assert visitor.submit("/login", user=ADMIN, password="wrong").status_code == 403
        assert visitor.submit("/login").status_code == 400


def test_a_login_gets_a_new_cookie_and_leads_only_to_own_pages(visit, reader):
    with visit() as visitor:
        visitor.get("/login")
        before = dict(visitor.cookies)
        page = visitor.submit("/login?next=/topic%3Ftopic%3Dpublic", user=reader, password=PASSWORD)
        assert page.url.raw_path == b"/topic?topic=public"
        cookie = page.history[0].headers["set-cookie"]
        assert {"HttpOnly", "Secure", "SameSite=lax"} <= set(cookie.split("; "))
        assert dict(visitor.cookies) != before
        form = {"token": visitor.token, "user": reader, "password": PASSWORD}
        away = visitor.post("/login?next=//elsewhere.example", data=form, follow_redirects=False)
        assert away.headers["location"] == "/"
        logged_in = dict(visitor.cookies)
        visitor.submit("/logout")
        assert dict(visitor.cookies) == logged_in
        assert visitor.get("/topics").url.path == "/login"


def test_a_user_sees_and_does_only_what_the_node_allows(visit, node, admin, reader):
    with visit() as boss, visit() as visitor:
        boss.submit("/login", user=ADMIN, password=node.password_file.read_text().strip())
        assert "value of hidden" in boss.read("/topic", topic="hidden")
        assert "hidden" in boss.read("/")
        visitor.submit("/login", user=reader, password=PASSWORD)
        assert "value of public" in visitor.read("/topic", topic="public")
        admin.declare_messaging_queue("hidden")
        admin.declare_exchange("hidden")
        lists = ["/", "/topics", "/groups", "/queues", "/schemas"]
        lists += ["/messaging", "/messaging/exchanges", "/messaging/retained"]
        for path in lists:
            page = visitor.open(path)
            assert (page.status_code, "hidden" in text_of(page)) == (200, False), path
        unlisted = ["/messaging/queue", "/messaging/exchange"]
        for path in unlisted:
            assert visitor.open(path, queue="hidden", exchange="hidden").status_code == 404, path
        for path in PAGES.keys() - {*lists, *unlisted, "/topics/new"}:
            assert visitor.open(path, **HIDDEN).status_code == 403, path
        for path, form in (
            ("/topic/produce?topic=public", {"action": "produce"}),
            ("/topic/settings?topic=public", {"action": "delete", "confirm": "public"}),
            ("/users", {"action": "role", "member": reader, "role": "admin"}),
        ):
            assert visitor.submit(path, **form).status_code == 403, path


def test_a_schema_decodes_records_only_for_those_who_may_read_it(visit, node, admin, reader):
    """The administrator has made the console fetch the schema before the reader comes."""
    fields = '{"type": "record", "name": "R", "fields": [{"name": "salary", "type": "int"}]}'
    schema_id = admin.register_schema("public-value", SchemaDefinition(fields)).schema_id
    with Client(node.bootstrap, security=node.security) as client:
        offset = client.producer().send("public", join_header(schema_id, b"\x0e")).offset
    with visit() as boss, visit() as visitor:
        boss.submit("/login", user=ADMIN, password=node.password_file.read_text().strip())
        assert '{"salary": 7}' in boss.read("/topic", topic="public")
        visitor.submit("/login", user=reader, password=PASSWORD)
        assert "salary" not in visitor.read("/topic", topic="public")
        assert "No record matches" in visitor.read("/topic", topic="public", value="salary")
        record = visitor.read("/record", topic="public", offset=offset)
        assert f"You may not read schema {schema_id}" in record
        assert "public-value" not in visitor.read("/schemas")

        describe = Acl(f"User:{reader}", Operation.DESCRIBE, ResourceType.SUBJECT, "public-value")
        admin.alter_access(put=[describe])
        assert f"public-value – 1 {schema_id} BACKWARD" in visitor.read("/schemas")
        subject = visitor.read("/subject", subject="public-value")
        assert ("You may not read the schemas" in subject, "salary" in subject) == (True, False)
        assert visitor.open("/subject/changes", subject="public-value").status_code == 403


def test_a_login_by_api_key_ends_with_its_user(visit, admin, reader):
    with visit() as visitor:
        visitor.submit("/login", key=admin.create_api_key(reader).token)
        assert reader in visitor.read("/topic", topic="public")
        admin.alter_access(remove=[User(reader)])
        until(lambda: visitor.get("/topic?topic=public").url.path == "/login", "it is logged out")


def test_users_roles_and_acls_are_managed(visit, node, admin):
    name = f"made-{uuid.uuid4().hex[:8]}"
    acl = Acl(f"User:{name}", Operation.WRITE, ResourceType.TOPIC, "pub", prefixed=True)
    with visit() as boss:
        boss.submit("/login", user=ADMIN, password=node.password_file.read_text().strip())
        made = boss.submit("/users", action="create", name=name, password=PASSWORD, roles="a, b")
        again = boss.submit("/users", action="create", name=name, password=PASSWORD)
        assert (made.status_code, again.status_code, PASSWORD in again.text) == (200, 400, False)
        boss.submit("/users", action="role", member=name, role="c")
        boss.submit("/users", action="remove", entry=RoleMember("a", name).key)
        form = {"principal": acl.principal, "operation": "WRITE", "type": "TOPIC", "name": "pub*"}
        boss.submit("/users/acls", action="add", **form)
        own = [each for each in admin.describe_access() if name in each.key]
        assert {each.key for each in own} == {
            each.key for each in (User(name), RoleMember("b", name), RoleMember("c", name), acl)
        }
        checked = boss.read("/users/acls", user=name, type="TOPIC", name="public")
        assert f"write allowed {acl}" in checked
        boss.submit("/users/acls", action="add", **form | {"type": "TRANSACTIONAL_ID"})
        page = boss.read("/users/acls")
        assert all(
            each in page for each in ("Transactional id", "transactional ids that begin with")
        )
        boss.submit("/users", action="remove", entry=User(name).key)
        assert not [each for each in admin.describe_access() if name in each.key]
        assert boss.submit("/users", action="remove", entry=User(ADMIN).key).status_code == 400


async def test_sessions_end_with_age_and_beyond_their_number(node, monkeypatch):
    monkeypatch.setattr(sessions, "SESSIONS_MAX", 1)
    kept = sessions.ConsoleSessions(node.bootstrap, node.security)
    password = node.password_file.read_text().strip()
    first, second = [await kept.log_in(ADMIN, password, "") for _ in range(2)]
    assert await kept.of(first) is kept.anonymous
    session = await kept.of(second)
    assert session is not kept.anonymous
    session.expires_at_s -= sessions.LIFETIME_S
    assert await kept.of(second) is kept.anonymous
    await kept.close()


async def test_one_user_s_logins_do_not_end_the_sessions_of_others(node, reader, monkeypatch):
    monkeypatch.setattr(sessions, "USER_SESSIONS_MAX", 2)
    kept = sessions.ConsoleSessions(node.bootstrap, node.security)
    modest = await kept.log_in(ADMIN, node.password_file.read_text().strip(), "")
    greedy = []
    for most, left in ((200, 2), (2, 2)):
        monkeypatch.setattr(sessions, "SESSIONS_MAX", most + 1)
        greedy += [await kept.log_in(reader, PASSWORD, "") for _ in range(3)]
        assert [c for c in greedy if await kept.of(c) is not kept.anonymous] == greedy[-left:]
        monkeypatch.setattr(sessions, "USER_SESSIONS_MAX", 200)
    assert await kept.of(modest) is not kept.anonymous
    await kept.close()


def test_a_flood_of_wrong_passwords_does_not_keep_others_from_logging_in(visit, reader):
    """The node would refuse every login of the console once 20 of them are failing."""
    with visit() as guesser, visit() as visitor, ThreadPoolExecutor(25) as pool:
        form = {"token": guesser.token, "user": reader, "password": "wrong"}
        guesses = [pool.submit(guesser.post, "/login", data=form) for _ in range(25)]
        wait(guesses, return_when=FIRST_COMPLETED)
        assert visitor.submit("/login", user=reader, password=PASSWORD).url.path == "/"
        assert {each.result().status_code for each in guesses} == {403, 429}


def test_queues_are_changed_and_peeked_at_only_with_the_user_s_permissions(visit, admin, reader):
    def allow(operation, kind, name):
        admin.alter_access(put=[Acl(f"User:{reader}", operation, kind, name)])

    admin.create_queue("jobs", topic="hidden")
    allow(Operation.READ, ResourceType.GROUP, "jobs")
    with visit() as visitor:
        visitor.submit("/login", user=reader, password=PASSWORD)
        assert "Backlog 1" in visitor.read("/queue", queue="jobs")
        assert visitor.open("/queue/messages", queue="jobs").status_code == 403
        for action in ("pause", "resume", "purge"):
            done = visitor.submit("/queue?queue=jobs", action=action, confirm="jobs")
            assert done.status_code == 403, action
        assert visitor.submit("/queues", action="create", name="own").status_code == 403
        allow(Operation.READ, ResourceType.TOPIC, "hidden")
        assert "value of hidden" in visitor.read("/queue/messages", queue="jobs")
    admin.delete_queue("jobs")
