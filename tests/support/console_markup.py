"""Markup wherever a cluster keeps the text of others, and the pages that show it."""

from __future__ import annotations

import json

from streamlog.client import SchemaDefinition, SchemaReference
from streamlog.client.sync import Client
from streamlog.schemas import join_header
from streamlog.tools.console.application import PAGES
from tests.support.processes.node_processes import until

MARKUP = "\"'></textarea></title><img/src=x/onerror=alert(1)><x-planted>{{7*7}}"
TOPIC = {"topic": "planted"}
SUBJECT = {"subject": MARKUP}
GROUP = {"group": f"../{MARKUP}"}
SHOWN = [
    ("/", {}),
    ("/topics", {"q": MARKUP}),
    ("/topic", TOPIC),
    ("/topic", TOPIC | dict.fromkeys(("key", "value", "header", "from"), MARKUP)),
    ("/topic", {"topic": MARKUP}),
    ("/topic/groups", TOPIC),
    ("/record", TOPIC),
    ("/groups", {}),
    ("/group", GROUP),
    ("/group/reset", GROUP | {"to": "end"}),
    ("/group/reset", GROUP | {"to": MARKUP}),
    ("/queues", {"q": MARKUP}),
    ("/queue", {"queue": "planted"}),
    ("/queue/messages", {"queue": "unworked"}),
    ("/messaging", {}),
    ("/messaging/queue", {"vhost": MARKUP, "queue": MARKUP}),
    ("/messaging/exchanges", {}),
    ("/messaging/exchange", {"vhost": MARKUP, "exchange": MARKUP}),
    ("/messaging/vhosts", {}),
    ("/schemas", {}),
    ("/subject", SUBJECT),
    ("/subject/changes", SUBJECT),
    ("/subject", {"subject": "decoded-value"}),
    ("/topic", {"topic": "decoded"}),
    ("/record", {"topic": "decoded"}),
    ("/record", {"topic": "decoded", "offset": "1"}),
    ("/users", {}),
    ("/users/acls", {"q": MARKUP, "user": MARKUP, "type": "TOPIC"}),
]
"""Each of these has MARKUP in its text."""
OTHERS = [(path, TOPIC | {"page": "1", "x": MARKUP}) for path in PAGES.keys() - dict(SHOWN)]


def plant(client: Client) -> None:
    """In a record, a group's name, a dead letter, a label, an API key and schemas."""
    admin, data = client.admin(), MARKUP.encode()
    admin.create_topic("planted", partitions=1)
    admin.create_queue("planted", topic="planted", labels={"note": MARKUP})
    value = json.dumps({MARKUP: MARKUP}).encode()
    client.producer().send("planted", value, key=data, headers={MARKUP: data})
    admin.reset_group_offsets(GROUP["group"], {("planted", 0): 0}, create=True)
    with client.queue("planted") as queue:
        queue.receive()[0].reject(MARKUP)
    until(lambda: admin.list_dead_letters("planted"), "the dead letter is stored")
    admin.create_queue("unworked", topic="planted")
    admin.create_user("planted", None)
    admin.create_api_key("planted", description=MARKUP)
    _plant_schemas(client)
    admin.create_virtual_host(MARKUP)
    admin.declare_exchange(MARKUP, vhost=MARKUP, arguments={"alternate-exchange": f"{MARKUP}2"})
    admin.declare_messaging_queue(MARKUP, vhost=MARKUP, arguments={MARKUP: MARKUP})
    admin.declare_binding(MARKUP, MARKUP, vhost=MARKUP, key=MARKUP, arguments={MARKUP: MARKUP})


def _plant_schemas(client: Client) -> None:
    """In a subject's name, a reference, a schema's text, decoded fields and a field's problem."""
    admin = client.admin()
    for title in ("", MARKUP):
        text = json.dumps({"title": title, "properties": {MARKUP: {"type": "string"}}})
        admin.register_schema(MARKUP, SchemaDefinition(text, "JSON"))
    referring = SchemaDefinition(text, "JSON", (SchemaReference(MARKUP, MARKUP),))
    schema_id = admin.register_schema("decoded-value", referring).schema_id
    admin.create_topic("decoded", partitions=1)
    for item in (MARKUP, 1):
        value = join_header(schema_id, json.dumps({MARKUP: item}).encode())
        client.producer().send("decoded", value, key=value)
