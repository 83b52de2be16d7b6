"""A pytest plugin that replaces the preparers, with which the tests create resources in Azure.

A preparer becomes a mark. Just before a test runs, the plugin asks `Resources` in suite.py for the
marked entities and keys, and passes them to the test. Each test gets entities of its own.
"""

import asyncio
import inspect
import logging
import os
import sys
import uuid
from contextlib import ExitStack
from types import ModuleType, SimpleNamespace
from xmlrpc.client import ServerProxy

import certifi
import pytest
from azure.core.credentials import AccessToken

RESOURCES = ServerProxy(os.environ["SERVICEBUS_RESOURCES"])
HOST, KEY = os.environ["SERVICEBUS_HOST"], os.environ["SERVICEBUS_KEY"]
TOKEN = AccessToken(KEY, 4_102_444_800)
PROPERTIES = {
    "lock_duration": "LockDuration",
    "requires_session": "RequiresSession",
    "requires_duplicate_detection": "RequiresDuplicateDetection",
    "dead_lettering_on_message_expiration": "DeadLetteringOnMessageExpiration",
    "enable_partitioning": "EnablePartitioning",
}
KINDS = (
    "ResourceGroup", "Namespace", "Queue", "Topic", "Subscription",
    "NamespaceAuthorizationRule", "QueueAuthorizationRule",
)  # fmt: skip


class Credential:
    def get_token(self, *_, **__):
        return TOKEN


class AsyncCredential:
    async def get_token(self, *_, **__):
        return TOKEN


def preparer(kind):
    return lambda **options: pytest.mark.prepared(kind, **options)


def provide(name, **members):
    sys.modules[name] = module = ModuleType(name)
    vars(module).update(members)


logging.disable(logging.INFO)  # Otherwise the tests spend most of their CPU time on logging frames.
certifi.where = lambda: os.environ["SSL_CERT_FILE"]
provide("azure.common", AzureHttpError=None, AzureConflictHttpError=None)
provide("azure.mgmt.servicebus.models", AccessRights=SimpleNamespace(listen="READ", send="WRITE"))
provide(
    "devtools_testutils",
    AzureMgmtRecordedTestCase=object,
    AzureRecordedTestCase=SimpleNamespace(await_prepared_test=lambda test: test),
    RandomNameResourceGroupPreparer=preparer("ResourceGroup"),
    get_credential=lambda is_async=False: AsyncCredential() if is_async else Credential(),
)
provide(
    "servicebus_preparer",
    SERVICEBUS_ENDPOINT_SUFFIX="",
    **{
        f"{how}ServiceBus{kind}Preparer": preparer(kind) for kind in KINDS for how in ("", "Cached")
    },
)


def key_name(key):
    return key.split("_")[1]


def connection_string(key):
    return f"Endpoint=sb://{HOST}/;SharedAccessKeyName={key_name(key)};SharedAccessKey={key}"


def prepare(kind, options, given, cleanup):
    """Return the arguments that a preparer adds to those that are `given` by earlier ones."""
    name = uuid.uuid4().hex
    properties = {new: options[old] for old, new in PROPERTIES.items() if old in options}
    rights = options.get("access_rights", ["READ", "WRITE"])
    match kind:
        case "Namespace":
            return {
                "servicebus_namespace": SimpleNamespace(name=HOST),
                "servicebus_namespace_connection_string": connection_string(KEY),
                "servicebus_namespace_key_name": key_name(KEY),
                "servicebus_namespace_primary_key": KEY,
            }
        case "NamespaceAuthorizationRule":
            text = connection_string(RESOURCES.create_key(name, rights, ""))
            return {"servicebus_authorization_rule_connection_string": text}
        case "QueueAuthorizationRule":
            queue = given["servicebus_queue"].name
            text = (
                f"{connection_string(RESOURCES.create_key(name, rights, queue))};EntityPath={queue}"
            )
            return {"servicebus_queue_authorization_rule_connection_string": text}
        case "Queue":
            entity = {"Name": name, "Properties": {"LockDuration": "PT30S"} | properties}
            RESOURCES.create({"Queues": [entity]})
            cleanup.callback(RESOURCES.delete, name)
        case "Topic":
            RESOURCES.create({"Topics": [{"Name": name}]})
        case "Subscription":
            topic, entity = given["servicebus_topic"].name, {"Name": name, "Properties": properties}
            RESOURCES.create({"Topics": [{"Name": topic, "Subscriptions": [entity]}]})
            cleanup.callback(RESOURCES.delete, f"{topic}/subscriptions/{name}")
        case _:
            return {}
    return {options.get("parameter_name", f"servicebus_{kind.lower()}"): SimpleNamespace(name=name)}


@pytest.hookimpl(tryfirst=True)
def pytest_pyfunc_call(pyfuncitem):
    arguments = dict(pyfuncitem.funcargs)
    with ExitStack() as cleanup:
        for mark in reversed(list(pyfuncitem.iter_markers("prepared"))):
            arguments |= prepare(mark.args[0], mark.kwargs, arguments, cleanup)
        if inspect.iscoroutine(result := pyfuncitem.obj(**arguments)):
            asyncio.run(result)
    return True
