"""Errors of lower layers reach clients with stable reasons."""

from __future__ import annotations

from consumer_groups.errors import GroupError, GroupErrorReason
from streamlog.serving.error_mapping import to_streamlog_error


def test_every_error_of_consumer_groups_has_a_public_reason_of_the_same_name() -> None:
    for reason in GroupErrorReason:
        assert to_streamlog_error(GroupError(reason, "refused")).reason.name == reason.name
