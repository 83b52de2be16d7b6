"""The roles of an identity provider, in a large token, work through every way into a real node."""

import asyncio
import json
import uuid
from typing import Any

import pytest
from confluent_kafka import admin as kafka

from streamlog.client import Acl, Operation, ResourceType, RoleMember, Security
from streamlog.client.sync import Admin
from streamlog.model.access.tokens import TOKEN_CHARACTERS_MAX
from streamlog.tools.local_cluster import ADMIN, LocalCluster
from tests.integration.test_closed_node import Node
from tests.support.fakes.oidc_provider import AUDIENCE, Provider
from tests.support.patience import PATIENCE_S
from tests.support.processes.console_process import Visitor, console

ROLES = [
    "/engineering/data",
    "read:orders",
    "Data Engineers",
    "Équipe 開発\u3000[bold]",
    "https://example.com/roles?name=a&b#c",
    "CN=Ops of Berlin,OU=Groups,DC=example",
    str(uuid.UUID(int=7)),
]
GROUPS = [*ROLES, *(f"/company/{'department/' * 15}{uuid.UUID(int=n)}" for n in range(200))]


@pytest.fixture(scope="module")
def node(tmp_path_factory):
    node: Any = LocalCluster(tmp_path_factory.mktemp("roles"), nodes=1, secure=True, kafka=True)
    provider = Provider()
    node.token = provider.token(sub=None, email="ann@example.com", groups=GROUPS)
    try:
        with pytest.MonkeyPatch.context() as patch:
            patch.setenv("STREAMLOG_OIDC_ISSUER", provider.issuer)
            patch.setenv("STREAMLOG_OIDC_AUDIENCE", AUDIENCE)
            patch.setenv("STREAMLOG_OIDC_USER_CLAIM", "email")
            patch.setenv("STREAMLOG_OIDC_ROLES_CLAIM", "groups")
            patch.setenv("STREAMLOG_HANDSHAKE_TIMEOUT_MS", "60000")
            asyncio.run(node.start())
        with Admin(node.bootstrap, security=node.security) as node.admin:
            node.admin.create_topic("hidden", partitions=1)
            for number, role in enumerate(ROLES):
                node.admin.create_topic(f"of-role-{number}", partitions=1)
                acl = Acl(f"Role:{role}", Operation.READ, ResourceType.TOPIC, f"of-role-{number}")
                node.admin.alter_access(put=[acl])
            yield node
    finally:
        node.kill_all()
        provider.stop()


TOPICS = [f"of-role-{number}" for number in range(len(ROLES))]


def kafka_admin(node, settings):
    tls = {"security.protocol": "SASL_SSL", "ssl.ca.location": str(node.ca_file)}
    return kafka.AdminClient({"bootstrap.servers": node.kafka_bootstrap, **tls, **settings})


def test_the_python_client_gets_the_permissions_of_each_role(node):
    assert 0.9 * TOKEN_CHARACTERS_MAX < len(node.token) <= TOKEN_CHARACTERS_MAX
    with Admin(node.bootstrap, security=Security(ca_file=node.ca_file, token=node.token)) as ann:
        assert ann.who_am_i().roles == tuple(sorted(GROUPS))
        assert [topic.name for topic in ann.list_topics()] == TOPICS


def test_a_kafka_client_logs_in_with_the_token(node):
    login = {"sasl.mechanism": "OAUTHBEARER", "oauth_cb": lambda _: (node.token, 4e9)}
    client = kafka_admin(node, login)
    client.poll(0)
    assert sorted(client.list_topics(timeout=PATIENCE_S).topics) == TOPICS


def test_kafka_creates_lists_and_deletes_acls_of_such_roles(node):
    password = node.password_file.read_text().strip()
    login = {"sasl.mechanism": "PLAIN", "sasl.username": ADMIN, "sasl.password": password}
    client = kafka_admin(node, login)
    resource = kafka.ResourceType.GROUP, "reports", kafka.ResourcePatternType.LITERAL
    right = kafka.AclOperation.READ, kafka.AclPermissionType.ALLOW
    acls = [kafka.AclBinding(*resource, f"Role:{role}", "*", *right) for role in ROLES]
    for created in client.create_acls(acls).values():
        created.result(PATIENCE_S)
    anybody: Any = None
    everybody = kafka.AclBindingFilter(*resource, anybody, anybody, *right)
    assert sorted(client.describe_acls(everybody).result(PATIENCE_S)) == sorted(acls)
    assert sorted(client.delete_acls([everybody])[everybody].result(PATIENCE_S)) == sorted(acls)


def test_the_command_line_assigns_lists_and_deletes_such_a_role(node, monkeypatch):
    for name, value in node.client_environment.items():
        monkeypatch.setenv(name, value)
    role = "/Außen dienst/[red]"

    def command(*words):
        return Node.command(node, *words, "-b", node.bootstrap).decode()

    assert role in command("role", "assign", role, "oidc:bob")
    assert role in command("acl", "deny", f"Role:{role}", "--consumer", "--topic", "hidden")
    assert role in [row["role"] for row in json.loads(command("role", "list", "-o", "json"))]
    command("role", "delete", role, "--yes")
    assert role not in str(node.admin.describe_access())


def test_the_console_takes_the_token_and_such_roles(node):
    with console(node.bootstrap, **node.client_environment) as address:
        with Visitor(address) as ann:
            ann.submit("/login", key=node.token)
            assert all(topic in ann.read("/topics") for topic in TOPICS)
        with Visitor(address) as admin:
            admin.submit("/login", user=ADMIN, password=node.password_file.read_text().strip())
            typed = 'Data Engineers, read:orders,"CN=Ops,DC=example"'
            admin.submit("/users", action="create", name="eve", password="a password", roles=typed)
            admin.submit("/users", action="remove", entry=RoleMember("read:orders", "eve").key)
            assert "Role:Data Engineers" in admin.read("/users/acls", q="Role:Data Engineers")
    members = [each for each in node.admin.describe_access() if isinstance(each, RoleMember)]
    roles = {each.role for each in members if each.user == "eve"}
    assert roles == {"Data Engineers", "CN=Ops,DC=example"}
