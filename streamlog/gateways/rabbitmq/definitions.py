"""Exports and imports definitions. An import works like `streamlog import rabbitmq`."""

from __future__ import annotations

import asyncio
from collections.abc import Iterator
from contextlib import suppress
from typing import Final

from streamlog.client import PermissionDenied
from streamlog.files.small_files import UnusableFile
from streamlog.gateways.rabbitmq.bindings import binding_json
from streamlog.gateways.rabbitmq.call import (
    NO_CONTENT,
    JsonObject,
    ManagementCall,
    Reply,
    bad_request,
)
from streamlog.gateways.rabbitmq.cluster import versions
from streamlog.gateways.rabbitmq.permissions import permissions_json
from streamlog.gateways.rabbitmq.topology import (
    exchange_json,
    queue_definition_json,
    visible_vhosts,
)
from streamlog.gateways.rabbitmq.users import read_access
from streamlog.model.messaging.entries import EXCHANGE, QUEUE
from streamlog.model.messaging.names import BUILT_IN_EXCHANGES, RESERVED_PREFIXES
from streamlog.tools.rabbitmq_import.definitions import read_definitions
from streamlog.tools.rabbitmq_import.importer import apply_import_plan, compare_with_cluster
from streamlog.tools.rabbitmq_import.plan import RabbitImportPlan
from streamlog.tools.rabbitmq_import.translation import (
    MESSAGE_FLOW_REMARKS,
    build_import_plan,
)

PROBLEMS_SHOWN_MAX: Final = 10


async def export_definitions(call: ManagementCall) -> Reply:
    """Return the definitions that the caller may see, of one virtual host or of the cluster."""
    admin, vhost = call.admin, call.path.get("vhost")
    exchanges = await admin.list_exchanges(vhost=vhost)
    queues = await admin.list_messaging_queues(vhost=vhost)
    omitted_queues = {
        (queue.vhost, queue.name)
        for queue in queues
        if queue.exclusive_to or queue.name.startswith(RESERVED_PREFIXES)
    }
    sections = {
        "exchanges": [exchange_json(e) for e in exchanges if e.name not in BUILT_IN_EXCHANGES],
        "queues": [
            queue_definition_json(q) for q in queues if (q.vhost, q.name) not in omitted_queues
        ],
        "bindings": [
            _without("properties_key", binding_json(each))
            for each in await admin.list_bindings(vhost=vhost)
            if each.destination_kind != QUEUE
            or (each.vhost, each.destination) not in omitted_queues
        ],
        "policies": [],
        "parameters": [],
    }
    if vhost:
        sections = {
            name: [_without("vhost", item) for item in items] for name, items in sections.items()
        }
        return Reply(content=versions() | sections)
    vhosts = await visible_vhosts(admin)
    sections["vhosts"] = [{"name": name} for name in vhosts]
    with suppress(PermissionDenied):
        listing = await read_access(call)
        sections["users"] = list(map(listing.user_json, listing.users))
        sections["permissions"] = await permissions_json(listing, listing.users, vhosts)
    return Reply(content=versions() | sections)


def _without(name: str, item: JsonObject) -> JsonObject:
    return {key: value for key, value in item.items() if key != name}


async def import_definitions(call: ManagementCall) -> Reply:
    """Create what is missing, unless any definition is invalid or would work differently here."""
    plan = await asyncio.to_thread(_read_plan, call.body, call.path.get("vhost"))
    await compare_with_cluster(call.admin, plan)
    problems = [
        *(
            f"{explanation} ({subject})"
            for explanation in MESSAGE_FLOW_REMARKS
            for subject in plan.remarks.get(explanation, ())
        ),
        *_failed_steps(plan),
        *await _find_loose_bindings(call, plan),
    ]
    if problems:
        raise bad_request(
            f"Nothing was imported. {_summarize(problems)} The command 'streamlog import rabbitmq'"
            " can import the rest, and can turn policies into arguments."
        )
    await apply_import_plan(call.admin, plan)
    if problems := list(_failed_steps(plan)):
        raise bad_request(f"The import is incomplete, and may be repeated. {_summarize(problems)}")
    remarks = [{"remark": text, "subjects": list(names)} for text, names in plan.remarks.items()]
    return Reply(content={"remarks": remarks}) if remarks else NO_CONTENT


def _read_plan(body: bytes, vhost: str | None) -> RabbitImportPlan:
    try:
        definitions = read_definitions(body, vhost)
    except UnusableFile as error:
        raise bad_request(f"The body {error}.") from None
    return build_import_plan(definitions, applies_policies=False, with_users=vhost is None)


def _failed_steps(plan: RabbitImportPlan) -> Iterator[str]:
    return (f"The {step.label} fails: {step.error}." for step in plan.steps if step.error)


async def _find_loose_bindings(call: ManagementCall, plan: RabbitImportPlan) -> list[str]:
    """Describe the bindings whose source or destination is neither in the plan nor in the cluster."""
    known_ends = {
        *((each.vhost, EXCHANGE, each.name) for each in await call.admin.list_exchanges()),
        *((each.vhost, QUEUE, each.name) for each in await call.admin.list_messaging_queues()),
        *(
            (step.options["vhost"], step.kind, step.options["name"])
            for step in plan.steps
            if step.kind in (EXCHANGE, QUEUE)
        ),
    }
    return [
        f"The {step.label} needs the {kind} {name!r}."
        for step in plan.steps
        if step.kind == "binding"
        for kind, name in (
            (EXCHANGE, step.options["source"]),
            (step.options["destination_kind"], step.options["destination"]),
        )
        if (step.options["vhost"], kind, name) not in known_ends
        and not name.startswith(RESERVED_PREFIXES)
    ]


def _summarize(problems: list[str]) -> str:
    hidden_count = len(problems) - PROBLEMS_SHOWN_MAX
    rest = f" There are {hidden_count:,} more problems." if hidden_count > 0 else ""
    return " ".join(problems[:PROBLEMS_SHOWN_MAX]) + rest
