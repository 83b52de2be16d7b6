"""The gateway's errors and forms, compared with the service models of botocore."""

import botocore.session
import pytest

from streamlog.client import ClientError
from streamlog.gateways.sqs.application import ACTIONS
from streamlog.gateways.sqs.errors import AwsError, as_aws_error
from streamlog.gateways.sqs.protocols import decode_form
from streamlog.model.errors import RESOURCE_EXHAUSTED, Reason

MODELS = {name: botocore.session.get_session().get_service_model(name) for name in ("sqs", "sns")}


def test_every_operation_of_sqs_is_served():
    assert set(ACTIONS["sqs"]) == set(MODELS["sqs"].operation_names)


@pytest.mark.parametrize(
    "error",
    [
        ClientError("slow down", reason=Reason.QUOTA_EXCEEDED.name),
        ClientError("too many queues", code=RESOURCE_EXHAUSTED),
        *(
            AwsError(name, "")
            for name in (
                "AccessDenied",
                "BatchRequestTooLong",
                "FilterPolicyLimitExceeded",
                "InternalFailure",
                "MissingParameter",
                "NotFound",
                "ParameterValueInvalid",
                "ResourceNotFound",
                "SubscriptionLimitExceeded",
                "TagLimitExceeded",
            )
        ),
    ],
    ids=str,
)
def test_an_error_of_sns_has_the_code_and_status_of_the_model(error):
    declared = filter(None, (each.metadata.get("error") for each in MODELS["sns"].error_shapes))
    statuses = {each["code"]: each["httpStatusCode"] for each in declared}
    told = as_aws_error(error)
    assert statuses.get(told.code("sns")) == told.status


@pytest.mark.parametrize("name", ["AttributeName", "MessageAttributeName", "TagKey"])
def test_the_number_of_a_single_list_element_may_be_left_out(name):
    assert decode_form(f"{name}=All".encode())[f"{name}s"] == ["All"]
