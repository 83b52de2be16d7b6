"""Requests that botocore signs, and what happens when any part of them is changed."""

import time
from urllib.parse import urlsplit

import pytest
from botocore.auth import SigV4Auth
from botocore.awsrequest import AWSRequest
from botocore.credentials import Credentials

from streamlog.gateways.sqs.errors import AwsError
from streamlog.gateways.sqs.signatures import SignedRequest, parse_authorization, verify

TARGET = b"x-amz-target", b"AmazonSQS.SendMessage"


def signed(url="http://127.0.0.1/", **headers):
    request = AWSRequest("POST", url, headers, b"body")
    SigV4Auth(Credentials("id", "secret"), "sqs", "eu-west-1").add_auth(request)
    sent = [
        (k.lower().encode(), v.encode())
        for k, v in [*request.headers.items(), ("host", "127.0.0.1")]
    ]
    parts = urlsplit(url.encode())
    return parse_authorization(request.headers["Authorization"]), SignedRequest(
        "POST", parts.path, parts.query, sent, b"body"
    )


@pytest.mark.parametrize("path", ["/", "/1/a.fifo", "/a%20b", "/?b=%2F&a-b=1&a=2&a=1&c="])
def test_a_signed_request_passes(path):
    signature, request = signed(f"http://127.0.0.1{path}", note=" a   b ")
    verify(signature, request, "secret", time.time())


@pytest.mark.parametrize(
    "change",
    [{"method": "GET"}, {"path": b"/other"}, {"query": b"Action=PurgeQueue"}, {"body": b"Body"}],
)
def test_a_changed_request_is_refused(change):
    signature, request = signed()
    with pytest.raises(AwsError, match="SignatureDoesNotMatch"):
        verify(signature, request._replace(**change), "secret", time.time())


@pytest.mark.parametrize(
    ("headers", "error"),
    [
        ({}, "IncompleteSignature"),
        ({"x-amz-target": "AmazonSQS.PurgeQueue"}, "SignatureDoesNotMatch"),
    ],
)
def test_the_action_can_not_be_slipped_in(headers, error):
    signature, request = signed(**headers)
    with pytest.raises(AwsError, match=error):
        verify(
            signature, request._replace(headers=[TARGET, *request.headers]), "secret", time.time()
        )


@pytest.mark.parametrize("later_s", [-1_100, 1_000])
def test_a_signature_holds_for_a_quarter_of_an_hour(later_s):
    signature, request = signed()
    with pytest.raises(AwsError, match="RequestExpired"):
        verify(signature, request, "secret", time.time() + later_s)
