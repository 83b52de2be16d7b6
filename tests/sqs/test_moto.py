"""moto's suites for SQS and SNS, unchanged, in server mode against a gateway."""

import subprocess
import sys
import tarfile
from importlib.metadata import version
from pathlib import Path
from xml.etree import ElementTree as ET

import pytest

from benchmarks.peers.peer import require
from tests.support.processes.isolated import ISOLATED

ROOT = Path(__file__).parents[2]
EXCLUDED = {
    "test_sqs/test_server.py": "moto's server in the test's own process",
    "test_sns/test_server.py": "moto's server in the test's own process",
    "test_sns/test_utils.py": "moto's own functions",
    "test_sqs/test_sqs_authentication.py": "IAM",
    "test_sqs/test_sqs_multiaccount.py": "several accounts",
    "test_sqs/test_sqs_integration.py": "Lambda",
    "test_sqs/test_sqs_cloudformation.py": "CloudFormation",
    "test_sns/test_sns_cloudformation.py": "CloudFormation",
    "test_sns/test_application.py": "mobile push",
    "test_sns/test_http_message_verification.py": "delivery by HTTP",
}
"""Files that are not run, with what each needs."""
DIFFERENT = {
    "moto takes what AWS documents as invalid": {
        "test_create_queue_with_different_attributes_fail": "FifoQueue: tru.",
        "test_message_retention_period": "MessageRetentionPeriod: 1.",
        "test_message_delay_is_more_than_15_minutes": "MessageDeduplicationId is invalid",
        "test_publish_with_upper_cased_message_attributes": "InvalidBatchEntryId",
    },
    "moto honours an old receipt handle; AWS promises only the newest": {
        "test_change_message_visibility_on_old_message": "MessageNotInflight",
        "test_batch_change_message_visibility_on_old_message": "assert 0 == 1",
        "test_delete_message_using_old_receipt_handle": "'Messages' not in",
    },
    "the same error in other words": {
        "test_publish_fifo_needs_group_id": "MessageGroupId parameter is required",
        "test_publish_with_message_structure_errors": "Message is not valid JSON",
        "test_topics::test_add_permission_errors": "Statement already exists",
    },
    "an invalid attribute value has the error code of botocore's model": {
        "test_publish_to_sqs_bad": "'ParameterValueInvalid' == 'InvalidParameter'",
    },
    "a number out of range is the caller's fault here": {
        "test_subscribe_invalid_filter_policy": "'InvalidParameter' == 'InternalError'",
    },
    "a NextToken is opaque": {
        "test_topic_paging": "invalid literal",
        "test_subscription_paging": "== '100'",
    },
    "envelopes are not signed": {
        "test_publish_to_sqs": "SigningCertURL",
        "test_publish_to_sqs_dump_json": "SigningCertURL",
        "test_publish_to_sqs_in_different_region": "SigningCertURL",
    },
    "all regions are one": {
        "test_create_queues_in_multiple_region": "not in",
        "test_create_topic_in_multiple_regions": "DID NOT RAISE",
    },
    "no delivery by HTTP": {
        "test_topic_attributes": "KeyError: 'DeliveryPolicy'",
        "test_subscribe_attributes": "'true' == 'false'",
        "test_confirm_subscription": "InvalidAction",
    },
    "no SMS": {
        "test_publish_sms": "sends no SMS",
        "test_publish_bad_sms": "sends no SMS",
        "test_subscribe_sms": "sqs only",
        "test_subscribe_bad_sms": "sqs only",
        "test_check_not_opted_out": "InvalidAction",
        "test_check_opted_out": "InvalidAction",
        "test_list_opted_out": "InvalidAction",
        "test_opt_in": "InvalidAction",
    },
    "no AWS Config": {
        "test_list_config_service_resources": "InvalidAction",
        "test_get_config_resource": "InvalidAction",
    },
}
"""Tests that fail, by reason, each with a part of its failure."""


@pytest.mark.exhaustive
def test_all_pass_but_those_that_fail_for_their_reason(tmp_path):
    require("ip", "iproute2")
    name = f"moto-{version('moto')}"
    with tarfile.open(ROOT / "var" / "sqs" / f"{name}.tar.gz") as archive:
        wanted = (each for each in archive if each.name.startswith(f"{name}/tests/"))
        archive.extractall(tmp_path, wanted, filter="data")
    report = tmp_path / "report.xml"
    arguments = ["-q", "--tb=no", f"--junitxml={report}", "tests/test_sqs", "tests/test_sns"]
    arguments += (f"--ignore=tests/{each}" for each in EXCLUDED)
    suite = [sys.executable, "-m", "tests.sqs.moto_suite", tmp_path / "node", tmp_path / name]
    subprocess.run([*ISOLATED, *suite, *arguments], cwd=ROOT, check=True, timeout=1_800)

    cases = ET.parse(report).findall(".//testcase")
    failures = {
        f"{case.attrib['classname']}::{case.attrib['name']}": each.attrib["message"]
        for case in cases
        for each in case
        if each.tag in ("failure", "error")
    }
    for test, words in (pair for tests in DIFFERENT.values() for pair in tests.items()):
        found = [failures.pop(each) for each in [*failures] if each.endswith(test)]
        assert len(found) == 1, f"{test} fails no more"
        assert words in found[0], test
    assert failures == {}
    assert sum(len(case) == 0 for case in cases) >= 280
