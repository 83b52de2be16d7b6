"""Turns RabbitMQ's exported definitions into a list of objects to create, and warnings.

It does not contact the cluster.
"""

from __future__ import annotations

import json
from typing import Final

from streamlog.model.errors import StreamlogError
from streamlog.model.messaging import names
from streamlog.model.messaging.arguments import (
    check_new_queue,
    exchange_options,
    parse_arguments,
    queue_options,
    serialize_arguments,
)
from streamlog.model.messaging.entries import EXCHANGE, QUEUE
from streamlog.model.settings.queue import PRIORITY_LEVELS_MAX
from streamlog.tools.declarations import EXCHANGE_ARGUMENTS
from streamlog.tools.rabbitmq_import.definitions import (
    FIELDS_BY_SECTION,
    DefinitionItem,
    Definitions,
)
from streamlog.tools.rabbitmq_import.permissions import add_access_steps
from streamlog.tools.rabbitmq_import.plan import RabbitImportPlan, RabbitImportStep, label_of
from streamlog.tools.rabbitmq_import.policies import LATER_DECLARATIONS_REMARK, PolicyTranslator

_STREAMS_REMARK: Final = (
    "Streams are left out. Create a topic for each, and bind it with --to-topic."
)
_TEMPORARY_REMARK: Final = (
    "Temporary queues are left out, because their clients declare them again."
)
_RESERVED_REMARK: Final = "These are left out, because their names are reserved."
_UNSUPPORTED_REMARK: Final = "These are left out, because their definitions are not supported."
_SKIPPED_BINDING_REMARK: Final = (
    "These bindings are left out together with their source or destination."
)
_NO_EFFECT_REMARK: Final = "These arguments are kept, but have no effect."
_PRIORITIES_REMARK: Final = (
    f"These queues treat all priorities from {PRIORITY_LEVELS_MAX - 1} upward as equal."
)
_DEFAULT_TYPE_REMARK: Final = (
    "These are quorum queues, which was their virtual host's default type. There is no such default"
    " here, so an application must declare them with x-queue-type=quorum, or it gets the error 406"
    " (PRECONDITION_FAILED). If it gives no type, remove that argument from the file."
)
_PARAMETERS_REMARK: Final = "Shovels, federation, limits and other parameters are left out."
MESSAGE_FLOW_REMARKS: Final = (
    _STREAMS_REMARK,
    _RESERVED_REMARK,
    _UNSUPPORTED_REMARK,
    _DEFAULT_TYPE_REMARK,
    _PARAMETERS_REMARK,
    LATER_DECLARATIONS_REMARK,
)
"""The remarks about omissions that change where messages go, or whether they are kept."""
_AUTOMATIC_PARAMETERS: Final = ("cluster_name", "cluster_tags", "internal_cluster_id")
"""The global parameters that RabbitMQ sets by itself, and that are therefore not reported."""


def build_import_plan(
    definitions: Definitions, *, applies_policies: bool, with_users: bool
) -> RabbitImportPlan:
    """Return a plan with a step for each definition to import, and remarks about the others."""
    plan = RabbitImportPlan()
    skipped_queues_and_exchanges = set[tuple[str, str, str]]()
    policy_translator = PolicyTranslator(definitions, plan, applies=applies_policies)
    used_vhosts = (
        definition["vhost"]
        for section in ("exchanges", "queues", "bindings")
        for definition in definitions[section]
    )
    vhosts = {name: DefinitionItem() for name in used_vhosts}
    vhosts |= {vhost["name"]: vhost | vhost["metadata"] for vhost in definitions["vhosts"]}
    plan.steps += [
        RabbitImportStep("virtual host", f"virtual host {name!r}", {"name": name})
        for name in vhosts
    ]
    for kind in (EXCHANGE, QUEUE):
        for definition in definitions[f"{kind}s"]:
            if kind == EXCHANGE and definition["name"] in names.BUILT_IN_EXCHANGES:
                continue
            if not _add_queue_or_exchange_step(plan, policy_translator, kind, definition):
                skipped_queues_and_exchanges.add((definition["vhost"], kind, definition["name"]))
            elif (
                vhosts[definition["vhost"]].get("default_queue_type") == "quorum"
                and definition["arguments"].get("x-queue-type") == "quorum"
            ):
                plan.add_remark(_DEFAULT_TYPE_REMARK, label_of(kind, definition))
    for definition in definitions["bindings"]:
        if definition["source"]:  # The default exchange has its bindings anyway.
            _add_binding(plan, definition, skipped_queues_and_exchanges)
    if with_users:
        add_access_steps(definitions, plan)
    _warn_of_skipped_parameters(definitions, plan)
    return plan


def _add_queue_or_exchange_step(
    plan: RabbitImportPlan,
    policy_translator: PolicyTranslator,
    kind: str,
    definition: DefinitionItem,
) -> bool:
    label = label_of(kind, definition)
    if skip_reason := _why_left_out(kind, definition):
        plan.add_remark(skip_reason, label)
        return False
    options = {name: definition[name] for name in ("name", "vhost", "durable", "auto_delete")}
    options["arguments"] = arguments = policy_translator.arguments_of(kind, definition)
    try:
        names.check_name(kind, definition["name"])
        arguments_json = serialize_arguments(parse_arguments(json.dumps(arguments)))
        if kind == EXCHANGE:
            exchange_options(definition["type"], arguments_json)
            options |= {"exchange_type": definition["type"], "internal": definition["internal"]}
            supported_arguments = list(EXCHANGE_ARGUMENTS)
        else:
            check_new_queue(arguments_json, is_transient=False)
            supported_arguments = list(
                (parsed_options := queue_options(arguments_json)).by_argument_name()
            )
            if parsed_options.max_priority >= PRIORITY_LEVELS_MAX:
                plan.add_remark(_PRIORITIES_REMARK, label)
    except StreamlogError as error:
        plan.add_remark(_UNSUPPORTED_REMARK, f"{label}: {error.message}")
        return False
    if ignored_arguments := [name for name in arguments if name not in supported_arguments]:
        plan.add_remark(_NO_EFFECT_REMARK, f"{label}: {', '.join(ignored_arguments)}")
    plan.steps.append(RabbitImportStep(kind, label, options))
    return True


def _why_left_out(kind: str, definition: DefinitionItem) -> str:
    if kind == QUEUE:
        if "stream" in (definition["arguments"].get("x-queue-type"), definition.get("type")):
            return _STREAMS_REMARK
        is_generated = definition["name"].startswith(names.GENERATED_PREFIX)
        if is_generated or (definition["auto_delete"] and not definition["durable"]):
            return _TEMPORARY_REMARK
    return _RESERVED_REMARK if _is_reserved_name(kind, definition["name"]) else ""


def _is_reserved_name(kind: str, name: str) -> bool:
    is_built_in = kind == EXCHANGE and name in names.BUILT_IN_EXCHANGES
    return not name or (name.startswith(names.RESERVED_PREFIXES) and not is_built_in)


def _add_binding(
    plan: RabbitImportPlan,
    binding: DefinitionItem,
    skipped_queues_and_exchanges: set[tuple[str, str, str]],
) -> None:
    vhost = binding["vhost"]
    source = binding["source"]
    routing_key = binding["routing_key"]
    destination_kind = binding["destination_type"]
    destination = binding["destination"]
    label = f"binding from {source!r} to {destination_kind} {destination!r} with the key {routing_key!r} in {vhost!r}"
    source_and_destination = (EXCHANGE, source), (destination_kind, destination)
    if destination_kind not in (EXCHANGE, QUEUE):
        plan.add_remark(_UNSUPPORTED_REMARK, f"{label}: destination_type must be queue or exchange")
    elif any(
        (vhost, *kind_and_name) in skipped_queues_and_exchanges
        or (
            _is_reserved_name(*kind_and_name)
            and not kind_and_name[1].startswith(names.TOPIC_PREFIX)
        )
        for kind_and_name in source_and_destination
    ):
        plan.add_remark(_SKIPPED_BINDING_REMARK, label)
    else:
        options = {name: binding[name] for name in ("vhost", "source", "destination", "arguments")}
        plan.steps.append(
            RabbitImportStep(
                "binding",
                label,
                options | {"key": routing_key, "destination_kind": destination_kind},
            )
        )


def _warn_of_skipped_parameters(definitions: Definitions, plan: RabbitImportPlan) -> None:
    for definition in definitions["parameters"]:
        if definition["component"] != "operator_policy":
            plan.add_remark(_PARAMETERS_REMARK, label_of(definition["component"], definition))
    for definition in definitions["global_parameters"]:
        if definition["name"] not in _AUTOMATIC_PARAMETERS:
            plan.add_remark(_PARAMETERS_REMARK, f"global parameter {definition['name']!r}")
    for section, noun in (("vhosts", "virtual host"), ("users", "user")):
        for definition in definitions[section]:
            if definition.get("limits"):
                plan.add_remark(_PARAMETERS_REMARK, f"the limits of {noun} {definition['name']!r}")
    for name in definitions:
        if name not in FIELDS_BY_SECTION and name != "operator_policies":
            plan.add_remark(
                "These sections of the file are not known, and are left out.", repr(name)
            )
