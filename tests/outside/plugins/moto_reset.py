"""A plugin for moto's suite: each test begins with nothing, as after the reset of moto's own server."""

import os

import boto3
import pytest


@pytest.fixture(scope="session")
def clients():
    where = {"endpoint_url": os.environ["AWS_ENDPOINT_URL"], "region_name": "us-east-1"}
    session = boto3.Session("dummy", "dummy")
    return session.client("sqs", **where), session.client("sns", **where)


@pytest.fixture(autouse=True)
def nothing_is_left(clients):
    sqs, sns = clients
    for url in sqs.list_queues().get("QueueUrls", ()):
        sqs.delete_queue(QueueUrl=url)
    for topic in sns.get_paginator("list_topics").paginate().search("Topics"):
        sns.delete_topic(**topic)
