"""The client derives the path of a unary method from the type of its request."""

from importlib import import_module

import pytest

from streamlog.client.connections.connection import grpc_method_path


@pytest.mark.parametrize("name", ["access", "admin", "group", "log", "queue", "record", "schedule"])
def test_the_request_names_its_method(name: str) -> None:
    module = import_module(f"streamlog.v1.{name}_service_pb2")
    (service,) = module.DESCRIPTOR.services_by_name.values()
    for method in service.methods:
        if not method.client_streaming:
            request = getattr(module, method.input_type.name)()
            assert grpc_method_path(request) == f"/{service.full_name}/{method.name}"
