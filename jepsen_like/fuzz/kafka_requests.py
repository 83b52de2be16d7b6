"""This target sends requests for every API to the Kafka listener of a secured node.

Each input starts a new node, which gets every API from alice and from admin, and must then restart
on what they left. Most fields get plausible values, chosen by their names. The others get any value
of their type.
"""

from __future__ import annotations

import logging
from collections.abc import Iterator, Sequence
from dataclasses import fields
from functools import partial
from logging.handlers import BufferingHandler
from random import Random
from typing import Any, Final

from contract.pages.kafka_apis import message_classes
from jepsen_like.fuzz.closed_node import ClosedNode
from jepsen_like.fuzz.kafka import sample
from jepsen_like.fuzz.mutations import mutate_bytes, mutate_text
from jepsen_like.fuzz.requests import PARTITIONS_MAX, fill
from jepsen_like.fuzz.runner import Check
from jepsen_like.kafka_wire import (
    COMPRESSIONS,
    batch_of,
    login_requests,
    request_frame,
    response_of,
    with_crc,
)
from jepsen_like.sim.ports.clock import EPOCH_MS
from replication.ports import ClientStream
from streamlog.model.log_limit import LOG_LINES_MAX, LOG_WINDOW_S
from streamlog.protocols.kafka import service
from streamlog.protocols.kafka.codec import Malformed, Message, encode
from streamlog.protocols.kafka.frames import KafkaRequestFrame
from streamlog.protocols.kafka.messages.consumer_protocol_assignment import (
    ConsumerProtocolAssignment,
)
from streamlog.protocols.kafka.messages.consumer_protocol_subscription import (
    ConsumerProtocolSubscription,
)
from streamlog.protocols.kafka.messages.metadata import MetadataRequest

_NAMES: Final = ("shared", "shared", "shared", "private")
_FITTING: Final[dict[str, Sequence[object]]] = {
    "name topic topics topic_names resource_name subscribed_topic_names": _NAMES,
    "key coordinator_keys group_id group_ids groups groups_names": _NAMES,
    "CreatableTopic.name": ("new",),
    "AlterableConfig.name CreatableTopicConfig.name": ("retention.ms", "segment.bytes"),
    "ScramCredentialUpsertion.name ScramCredentialDeletion.name UserName.name": ("alice", "bob"),
    "JoinGroupRequestProtocol.name protocol_name server_assignor": ("range",),
    "protocol_type": ("consumer",),
    "value": ("10000000", "-1"),
    "member_id": ("", "member"),
    "group_instance_id instance_id": (None, None, "static"),
    "subscribed_topic_regex": (None, "sh.*"),
    "principal": ("User:bob",),
    "host": ("*",),
    "salt salted_password": (bytes(32),),
    "iterations session_timeout_ms rebalance_timeout_ms timeout_ms partition_max_bytes": (8_192,),
    "acks mechanism replication_factor num_partitions broker_ids": (1,),
    "resource_type resource_type_filter": (2, 2, 3, 4),
    "count operation permission_type": (3,),
    "partitions partition_indexes offset fetch_offset committed_offset": (0, 1, 2),
    "ShareGroupHeartbeatRequest.member_id ShareFetchRequest.member_id": ("member",),
    "ShareAcknowledgeRequest.member_id": ("member",),
    "share_session_epoch": (0, 0, 1, 1, 2, -1),
    "first_offset last_offset acknowledge_types max_records": (1, 2, 3),
    "timestamp": (-3, -2, -1, 0),
    "SaslHandshakeRequest.mechanism": ("SCRAM-SHA-256", "OAUTHBEARER"),
}
"""Plausible values by field name. Other fields keep their defaults."""
_EMBEDDED: Final = {
    "metadata": ConsumerProtocolSubscription,
    "assignment": ConsumerProtocolAssignment,
}
_MEMBERS: Final = (
    ("JoinGroup", "JoinGroup", "SyncGroup", "Heartbeat", "OffsetCommit", "DescribeGroups"),
    (*["ConsumerGroupHeartbeat"] * 3, "OffsetCommit", "ConsumerGroupDescribe"),
    ("ShareGroupHeartbeat", "ShareFetch", "Produce", *["ShareFetch", "ShareAcknowledge"] * 2),
)
"""Sequences of requests that reach deep code only in this order."""


def prepare() -> Check:
    """Return the check. Codecs are built now, because their cache would otherwise look like a leak."""
    for kind in message_classes():
        for version in kind.VERSIONS:
            encode(kind(), version)
    logging.disable(logging.INFO)
    logging.getLogger(service.__name__).addHandler(log := BufferingHandler(1_000))
    return partial(_check, message_classes("Request"), log)


def _check(kinds: list[type[Message]], log: BufferingHandler, rng: Random) -> Iterator[str]:
    node = ClosedNode()
    fill(node)
    admin = node.new_key("admin")
    bystander = _connect(node, admin)
    offered = {kind.__name__.removesuffix("Request"): kind for kind in kinds}
    requests = _Requests(rng, _ask(node, bystander, MetadataRequest(None)).topics)
    log.flush()
    for caller in (node.alice, admin):
        stream = _connect(node, caller)
        for name in (*rng.choice(_MEMBERS), *rng.sample(list(offered), len(offered))):
            data, frame = requests.draw(offered[name])
            logged = len(log.buffer)
            answer = node.exchange(stream, data)
            if frame is None:
                assert answer is None, f"a malformed {name} left its connection open: {data!r}"
            if answer is None:
                assert len(log.buffer) > logged, f"closed without a log line: {data!r}"
                assert _ask(node, bystander, MetadataRequest()).brokers
            elif answer and frame:
                assert caller == admin or b"record of private" not in answer, frame
                requests.learn(response_of(frame.body, frame.version, answer))
            yield f"{name} accepted" if answer else "refused" if answer is None else "held"
            if not answer or name.startswith("Sasl"):
                stream.cancel()
                stream = _connect(node, caller)
            if len(log.buffer) >= LOG_LINES_MAX:
                node.wait(LOG_WINDOW_S)
                log.flush()
    node.stop()
    node.start()
    node.stop()


def _connect(node: ClosedNode, authorization: str) -> ClientStream:
    stream = node.connect_kafka()
    for body in login_requests(authorization.removeprefix("Bearer ")):
        assert _ask(node, stream, body).error_code == 0
    return stream


def _ask(node: ClosedNode, stream: ClientStream, body: Message) -> Any:
    answer = node.exchange(stream, request_frame(body, body.VERSIONS[-1], 1, b"fuzz"))
    assert answer, f"no answer to {body}"
    return response_of(body, body.VERSIONS[-1], answer)


class _Requests:
    def __init__(self, rng: Random, topics: Sequence[Any]) -> None:
        self._rng, self._version, self._odd_share = rng, 0, 0.0
        self._fitting = {name: of for names, of in _FITTING.items() for name in names.split()}
        self._fitting["topic_id"] = [each.topic_id for each in topics]

    def draw(self, kind: type[Message]) -> tuple[bytes, KafkaRequestFrame | None]:
        """Return a random request's bytes and its decoded frame, which is None if it is malformed.

        In one of six requests, the bytes after the API key are mutated.
        """
        rng = self._rng
        while True:
            self._version, self._odd_share = rng.choice(kind.VERSIONS), rng.choice((0, 0.1, 0.3))
            data = request_frame(self._structure(kind), self._version, 1, b"fuzz")
            if rng.random() < 1 / 6:
                data = data[:2] + mutate_bytes(rng, data[2:])
            try:
                frame = KafkaRequestFrame.decode(kind, data)
            except Malformed:
                return data, None
            topics = getattr(frame.body, "topics", None) or ()
            counts = (getattr(each, n, 0) for each in topics for n in ("count", "num_partitions"))
            if max(counts, default=0) <= PARTITIONS_MAX or getattr(frame.body, "validate_only", 0):
                return data, frame

    def learn(self, response: object) -> None:
        """Take the member id and epoch from a response, so that later requests come from a member."""
        if member_id := getattr(response, "member_id", None):
            self._fitting["member_id"] = [member_id] * 5 + [""]
        for name in ("generation_id", "member_epoch"):
            if (epoch := getattr(response, name, 0)) > 0:
                self._fitting[name] = self._fitting["generation_id_or_member_epoch"] = [epoch]

    def _structure(self, kind: Any) -> Any:
        rng, value = self._rng, kind()
        for each in fields(kind):
            name, form = each.name, each.metadata["kind"]
            known = self._fitting.get(f"{kind.__name__}.{name}") or self._fitting.get(name)
            if each.metadata["null_since"] <= self._version and rng.random() < self._odd_share:
                setattr(value, name, None)
            elif isinstance(form, list):
                count = rng.choice((0, 1, 1, 1, 2))
                setattr(value, name, [self._value(name, form[0], known) for _ in range(count)])
            else:
                setattr(value, name, self._value(name, form, known or [each.default]))
        return value

    def _value(self, name: str, form: Any, known: Sequence[object] | None) -> object:
        rng = self._rng
        if isinstance(form, type):
            return self._structure(form)
        value, is_odd = known and rng.choice(known), rng.random() < self._odd_share
        if name == "records":
            producer = rng.randint(-1, 1), rng.randrange(2), rng.randrange(2)
            batch = batch_of([bytes(200)], rng.choice(COMPRESSIONS), EPOCH_MS, producer)
            return with_crc(mutate_bytes(rng, batch)) if is_odd else batch
        if name in _EMBEDDED:
            value = bytes(2) + encode(self._structure(_EMBEDDED[name]), 0)
        if is_odd and isinstance(value, str):
            return mutate_text(rng, value)
        if is_odd and isinstance(value, bytes) and form == "bytes":
            return mutate_bytes(rng, value)
        return sample(rng, form, 0) if is_odd or not known or form == "bool" else value
