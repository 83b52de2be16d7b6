"""Hides the passwords in a queue's labels from users who may not change the queue."""

from __future__ import annotations

from typing import Final

from replication.ports import IncomingCall
from streamlog.access.owners import owner_of, why_owner_denied
from streamlog.cluster.view import ClusterView
from streamlog.model.access.entries import Operation, ResourceType
from streamlog.model.redaction import REDACTED, is_secret_name, redact_urls
from streamlog.v1.queue_service_pb2 import DescribeQueueResponse

_SNS_FILTER_SUFFIX: Final = ".FilterPolicy"
"""The suffix of the labels that hold SNS filter policies. The SQS gateway needs them unredacted."""
_GATEWAY_PREFIXES: Final = ("tag.", "attribute.", "subscription.", "owner.", "delivered.")
"""The prefixes of the queue labels that the SQS gateway reads.

Such a label's value is not hidden merely because the label's name looks like that of a secret.
"""


def may_alter_queue(view: ClusterView, call: IncomingCall, queue: str) -> bool:
    """Return whether the caller has the permission on the queue that AlterQueue needs."""
    return not why_owner_denied(view, owner_of(call), Operation.DELETE, ResourceType.GROUP, queue)


def redact_labels(serialized_response: bytes) -> bytes:
    """Return a DescribeQueueResponse in which the secrets in the labels are redacted."""
    response = DescribeQueueResponse.FromString(serialized_response)
    labels = response.queue.definition.labels
    for key, value in sorted(labels.items()):
        if not key.endswith(_SNS_FILTER_SUFFIX):
            del labels[key]
            is_secret = is_secret_name(key) and not key.startswith(_GATEWAY_PREFIXES)
            labels[redact_urls(key)] = REDACTED if is_secret else redact_urls(value)
    return response.SerializeToString(deterministic=True)
