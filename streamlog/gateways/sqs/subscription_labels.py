"""How the labels of an SNS topic store its subscriptions.

| label | value |
|---|---|
| `subscription.ID.FIELD` | the protocol, the endpoint or one attribute |
| `owner.TAG` | the topic's end offset at Subscribe, a proof, and the owner's principal |
| `delivered.TAG` | the offset below which everything is delivered, the topic's stamp, and further proofs |

Each field has its own label, so concurrent changes do not undo each other. TAG is the start of ID.
Subscriptions of earlier releases have only their fields, and so have no owner.

Anyone who may change the topic can write these labels with a native client. A *proof* shows that the
owner really asked for the deliveries: it is an HMAC of `SnsSubscription.ownership_claim` under one of its API keys.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from typing import Final

from streamlog.gateways.sqs.parameters import parse_bounded_int, parse_json
from streamlog.gateways.sqs.resources import (
    SQS,
    AwsResource,
    LabelChanges,
    name_in_arn,
    with_key_prefix,
)
from streamlog.model.redaction import REDACTED, redact_urls

PROOF_CHARACTERS: Final = 11
PROOFS_MAX: Final = 4
"""The most additional signatures by its owner's API keys that an SNS subscription stores.

A signature shows that the owner asked for the deliveries. The additional ones keep the
subscription working when the owner's keys change.
"""
_FIELD_LABEL_PREFIX: Final = "subscription."
_OWNER_LABEL_PREFIX: Final = "owner."
_DELIVERED_LABEL_PREFIX: Final = "delivered."
_MASK: Final = "****"
_USER_WITH_PASSWORD: Final = re.compile(r"(?i)https?://[^\s:/?#@]*:")
_OFFSET_MAX: Final = 10**18 - 1


@dataclass(frozen=True, slots=True)
class SnsSubscription:
    """One subscription of an SNS topic."""

    id: str
    fields: Mapping[str, str]
    """Protocol, Endpoint, and the attributes that are set."""
    owner: str = ""
    """The user with whose permissions the subscription's messages are delivered, such as "User:ada".

    It is empty if nobody was logged in.
    """
    proof: str = ""
    further_proofs: tuple[str, ...] = ()
    position: int = 0
    """The offset in the SNS topic from which messages remain to be delivered to this subscription."""

    @property
    def tag(self) -> str:
        """A prefix of the subscription's id, by which a published record lists its recipients."""
        return self.id[:13]

    @property
    def is_pending(self) -> bool:
        """Whether the subscription waits for a confirmation, and so gets no messages."""
        return self.fields["Protocol"] != SQS

    @property
    def filters_body(self) -> bool:
        """Whether the filter policy applies to the message's body instead of its attributes."""
        return self.fields.get("FilterPolicyScope") == "MessageBody"

    @property
    def destinations(self) -> list[str]:
        """The names of the subscribed SQS queue and, if there is one, of its dead-letter queue.

        A subscription with another protocol than SQS has none.
        """
        redrive_policy = parse_json(self.fields.get("RedrivePolicy", ""))
        dead_letter_arn = (
            redrive_policy.get("deadLetterTargetArn") if isinstance(redrive_policy, dict) else None
        )
        queue_names = (name_in_arn(SQS, arn) for arn in (self.fields["Endpoint"], dead_letter_arn))
        return [] if self.is_pending else list(filter(None, queue_names))

    def ownership_claim(self, topic: AwsResource) -> str:
        """Return the text that the owner's API key signs to authorize this subscription's deliveries.

        It names the topic, the subscription, its queues and its owner.
        """
        parts = topic.stored_name, str(topic.description.created_at_ms), self.id, *self.destinations
        return " ".join(("streamlog-sns-subscription", *parts, "for", self.owner))

    def field_labels(self, names: Iterable[str]) -> LabelChanges:
        """Return the label changes that save the named attributes of the subscription, such as Endpoint.

        The label of an attribute that is not set is removed.
        """
        return with_key_prefix(
            f"{_FIELD_LABEL_PREFIX}{self.id}.", {key: self.fields.get(key) or None for key in names}
        )

    def owner_label(self) -> LabelChanges:
        """Return the label that stores the subscription's owner, the owner's signature and the offset."""
        return {_OWNER_LABEL_PREFIX + self.tag: f"{self.position} {self.proof} {self.owner}"}

    def progress_label(self, topic: AwsResource) -> LabelChanges:
        """Return the label that stores the offset up to which the subscription has been delivered.

        Its length is fixed, so that an update always fits into the topic's limited space for labels.
        """
        signatures_width = PROOFS_MAX * (PROOF_CHARACTERS + 1) if self.proof else 0
        signatures_text = "".join(f" {proof}" for proof in self.further_proofs).ljust(
            signatures_width
        )
        return {
            _DELIVERED_LABEL_PREFIX
            + self.tag: f"{self.position:012d}{_creation_time_suffix(topic)}{signatures_text}"
        }

    def all_labels(self, topic: AwsResource) -> LabelChanges:
        """Return all labels that store the subscription."""
        return {
            **self.field_labels(self.fields),
            **self.owner_label(),
            **self.progress_label(topic),
        }


def subscriptions_of(topic: AwsResource) -> dict[str, SnsSubscription]:
    """Parse an SNS topic's subscriptions from its labels, by id. Malformed labels are ignored."""
    fields_by_id: dict[str, dict[str, str]] = {}
    for key, value in topic.labels_with_prefix(_FIELD_LABEL_PREFIX).items():
        subscription_id, _, field = key.partition(".")
        fields_by_id.setdefault(subscription_id, {})[field] = (
            mask_endpoint(value) if field == "Endpoint" else value
        )
    complete_entries = (
        id_and_fields
        for id_and_fields in fields_by_id.items()
        if {"Protocol", "Endpoint"} <= id_and_fields[1].keys()
    )
    return {
        subscription_id: _with_owner_and_position(
            topic, SnsSubscription(subscription_id, subscription_fields)
        )
        for subscription_id, subscription_fields in complete_entries
    }


def _with_owner_and_position(topic: AwsResource, subscription: SnsSubscription) -> SnsSubscription:
    labels = topic.description.labels
    start_offset_text, _, proof_and_owner = labels.get(
        _OWNER_LABEL_PREFIX + subscription.tag, ""
    ).partition(" ")
    proof, _, owner = proof_and_owner.partition(" ")
    delivered_offset_text, _, signatures_text = labels.get(
        _DELIVERED_LABEL_PREFIX + subscription.tag, ""
    ).partition(" ")
    offset_texts = (
        start_offset_text,
        delivered_offset_text.removesuffix(_creation_time_suffix(topic)),
    )
    delivered_offset = max(
        parse_bounded_int(offset_text, 0, _OFFSET_MAX) or 0 for offset_text in offset_texts
    )
    further_proofs = tuple(signatures_text.split()[:PROOFS_MAX])
    return SnsSubscription(
        subscription.id, subscription.fields, owner, proof, further_proofs, delivered_offset
    )


def mask_endpoint(endpoint: str) -> str:
    """Replace the secrets in an endpoint's URL by asterisks. As at AWS, the user name stays visible."""
    masked_url = redact_urls(endpoint)
    user_match = _USER_WITH_PASSWORD.match(endpoint)
    if user_match and (redacted_login := f"://{REDACTED}@") in masked_url:
        masked_url = f"{user_match[0]}{_MASK}@{masked_url.partition(redacted_login)[2]}"
    return masked_url.replace(REDACTED, _MASK)


def masked_endpoint_labels(topic: AwsResource) -> LabelChanges:
    """Return the label changes that mask the passwords which earlier releases stored in endpoints."""
    endpoint_labels = (
        key_and_url
        for key_and_url in topic.labels_with_prefix(_FIELD_LABEL_PREFIX).items()
        if key_and_url[0].endswith(".Endpoint")
    )
    return {
        _FIELD_LABEL_PREFIX + key: masked_url
        for key, url in endpoint_labels
        if (masked_url := mask_endpoint(url)) != url
    }


def _creation_time_suffix(topic: AwsResource) -> str:
    """Return a suffix made from a topic's creation time, to append to a saved delivery offset.

    The offset then does not apply to a later topic of the same name.
    """
    return f"@{topic.description.created_at_ms % (1 << 24):06x}"


def stale_position_removals(topic: AwsResource) -> LabelChanges:
    """Return the label changes that delete the saved delivery offsets of removed subscriptions."""
    tags_in_use = {subscription.tag for subscription in subscriptions_of(topic).values()}
    return {
        _DELIVERED_LABEL_PREFIX + tag: None
        for tag in topic.labels_with_prefix(_DELIVERED_LABEL_PREFIX).keys() - tags_in_use
    }


def labels_size_bytes(labels: LabelChanges) -> int:
    """Estimate how many bytes these labels take in the definition of the queue that stores them."""
    return sum(len((key + value).encode()) + 8 for key, value in labels.items() if value)
