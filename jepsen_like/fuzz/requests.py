"""This target sends mutated requests for every public method to a secured node.

One input consists of CALLS calls. Users' calls change the node, so each input starts a new node,
which must restart on what they left. Unauthenticated calls change nothing, so a single node
receives all of them, and its memory must not grow.
"""

from __future__ import annotations

import json
from collections.abc import Iterator
from contextlib import suppress
from dataclasses import asdict
from functools import partial
from random import Random
from typing import Any, Final

from google.protobuf.message import DecodeError

from jepsen_like.fuzz.batches import mutated_batch
from jepsen_like.fuzz.closed_node import CREDENTIAL, METHODS, ClosedNode, request_of
from jepsen_like.fuzz.mutations import mutate_message, mutate_text
from jepsen_like.fuzz.runner import Check
from replication.ports import StatusCode
from streamlog.cluster.metadata.checks import PARTITIONS_PER_TOPIC_MAX
from streamlog.serving.page_tokens import encode_token

CALLS: Final = 120
_FOR_ANYBODY: Final = ("Login", "Check")
_FREQUENT: Final = ("Produce", "ListOffsets", "Subscribe", "Membership", "AlterAccess")
PARTITIONS_MAX: Final = 16
"""Requests for more partitions are only validated, because creating thousands is legitimately slow.
"""


def prepare() -> Check:
    """Start the node for unauthenticated calls, and return the check."""
    return partial(_check, ClosedNode())


def _check(lasting: ClosedNode, rng: Random) -> Iterator[str]:
    node = ClosedNode()
    topic_ids = fill(node)
    # Alice calls before admin, who may grant her any permission.
    callers = sorted(rng.choices(("nobody", "alice", "admin"), (1, 2, 3), k=CALLS), reverse=True)
    for caller in callers:
        method = rng.choice((*METHODS, *_FREQUENT * 3))
        name = rng.choice(("shared", "shared", "private"))
        requests = _requests(rng, method, name, topic_ids[name])
        if caller == "nobody":
            answer = lasting.call(method, requests, "")
            assert method in _FOR_ANYBODY or answer == (StatusCode.UNAUTHENTICATED, []), method
        else:
            answer = node.call(method, requests, node.admin if caller == "admin" else node.alice)
        assert caller == "admin" or b"record of private" not in b"".join(answer.messages), requests
        yield f"{caller} {'accepted' if answer.code is StatusCode.OK else 'refused'}"
    node.stop()
    node.start()
    node.stop()


def fill(node: ClosedNode) -> dict[str, int]:
    """Create the topics, consumer groups and subjects "shared" and "private". Return the topics' ids.

    Alice gets all permissions on those named "shared".
    """
    topic_ids = {name: _fill(node, name) for name in ("shared", "private")}
    kinds = ("TOPIC", "GROUP", "SUBJECT")
    node.ask("AlterAccess", put=[{"acl": _acl(kind, "shared")} for kind in kinds])
    return topic_ids


def _fill(node: ClosedNode, name: str) -> int:
    """Create a topic with records, a consumer group and a subject. Return the topic's id."""
    node.ask("CreateTopic", name=name, partition_count=2)
    topic_id: int = node.ask("GetMetadata", topics=[name]).topics[0].topic_id
    records = [{"partition": 0, "value": f"record of {name}".encode()}] * 2
    node.ask("Publish", topic=name, records=records)
    node.ask("FindCoordinator", group=name)
    node.ask("CommitOffsets", group=name, offsets=[{"topic_id": topic_id, "offset": 1}])
    node.ask("RegisterSchema", subject=name, schema=_schema(name, "int"))
    return topic_id


def _schema(name: str, kind: str, *, referring: bool = False) -> dict[str, Any]:
    """Return an Avro schema, whose text only those who may read this subject should see."""
    fields = [{"name": "field", "type": kind, "doc": f"record of {name}"}]
    text = json.dumps({"type": "record", "name": f"{name}_{referring}", "fields": fields})
    references = [{"name": f"{name}_False", "subject": name, "version": 1}] * referring
    return {"schema_type": "SCHEMA_TYPE_AVRO", "text": text, "references": references}


def _acl(kind: str, name: str) -> dict[str, Any]:
    return {
        "principal": "User:alice",
        "operation": "OPERATION_ALL",
        "resource_type": f"RESOURCE_TYPE_{kind}",
        "name": name,
    }


def _requests(rng: Random, method: str, name: str, topic_id: int) -> list[bytes]:
    """Return the serialized requests of one call, of which one is usually mutated."""
    samples = [request_of(method, each) for each in _samples(rng, method, name, topic_id)]
    requests = [each.SerializeToString(deterministic=True) for each in samples]
    if rng.random() < 0.9:
        at = rng.randrange(len(samples))
        requests[at] = mutate_message(rng, samples[at])
    if method in {"CreateTopic", "AddPartitions"}:
        with suppress(DecodeError):
            count = samples[0].FromString(requests[0]).partition_count
            if PARTITIONS_MAX < count <= PARTITIONS_PER_TOPIC_MAX:
                requests[0] += request_of(method, {"validate_only": True}).SerializeToString()
    return requests


def _samples(rng: Random, method: str, name: str, topic_id: int) -> list[Any]:
    """Return the fields of valid requests about the topic and consumer group with this name."""
    place, offset = {"topic_id": topic_id}, rng.randrange(8)
    offsets = [{**place, "offset": offset}]
    config = {"retention.ms": "1h", "compression.type": rng.choice(("none", "zstd"))}
    match method:
        case "Login":
            steps = (b"n,,n=admin,r=nonce", b"c=biws,r=nonce,p=AAAA")
            return [{"mechanism": CREDENTIAL.mechanism, "message": each} for each in steps]
        case "AlterAccess":
            entries = [
                {"user": {"name": "bob", "credentials": [asdict(CREDENTIAL)]}},
                {"api_key": {"key_id": "ab" * 8, "user": "alice", "token_hash": bytes(32)}},
                {"role_member": {"role": "analysts", "user": "alice"}},
                {"acl": _acl("TOPIC", name)},
                {"quota": {"user": "alice", "calls_per_second": 1_000}},
            ]
            return [{rng.choice(("put", "put", "remove")): rng.sample(entries, 2)}]
        case "CreateTopic":
            return [{"name": rng.choice((name, "new")), "partition_count": 1, "config": config}]
        case "AlterSubjectConfig":
            settings = {"compatibility": rng.randrange(8), "mode": rng.randrange(5)}
            return [{"subject": name, "set": settings, "unset": ["normalize"], "force": True}]
        case "GetMetricHistory":
            return [rng.choice(({}, {"topic": name}, {"group": name}, {"topic_rates": True}))]
        case "Produce":
            entries = [{**place, "request_id": n, "batch": mutated_batch(rng)} for n in range(4)]
            return [{"entries": entries[:2]}, {"entries": entries[2:]}]
        case "Fetch":
            return [{"partitions": offsets, "credit_bytes": 1 << 20}, {"removals": [place]}]
        case "EraseKeys":
            return [{**place, "topic": name, "partitions": [0], "keys": [b"key", b""]}]
        case "DescribeErasure":
            return [{**place, "topic": name, "orders": [{"position": offset}], "finish": True}]
        case "Subscribe":
            return [{"topic": name, "start": 1, "offsets": [{"offset": offset}][: offset % 2]}]
        case "Membership":
            wanted = rng.choice(({"topics": [name]}, {"pattern": f"{name}(-[a-z]{{1,3}}|x+)?.*"}))
            epoch = {"member_epoch": rng.randint(1, 3)}
            return [
                {"join": {"group": name, "member_id": rng.choice("ab"), **wanted}},
                {"heartbeat": {"sequence": 1, **epoch}},
                {"commit": {"sequence": 2, "offsets": offsets, **epoch}},
                {"acknowledge": {"revoked": [place], **epoch}},
                {"leave": {}},
            ][: rng.randint(1, 5)]
    by_name = {
        **dict.fromkeys(("name", "topic", "group", "subject"), name),
        "schema": _schema(name, rng.choice(("int", "long", "string")), referring=offset > 5),
        "schema_id": rng.randint(1, 3),
        **dict.fromkeys(("min_protocol_version", "max_protocol_version"), 1),
        **dict.fromkeys(("node_id", "replication_factor", "page_size"), 1),
        "resource_type": "RESOURCE_TYPE_TOPIC",
        "topics": [name],
        "node_ids": [1],
        "user": "alice",
        "partition_count": 3,
        "set": config,
        "unset": ["segment.ms"],
        "page_token": rng.choice(("", encode_token(mutate_text(rng, f"{topic_id}/0")))),
        "assignments": [{"topic": name, "node_ids": [1]}],
        "offsets": offsets,
        "partitions": [place],
        "queries": [{**place, "spec": min(n, 4), "offset": n + offset} for n in range(1, 9)],
        "trims": [{**place, "before_offset": offset}],
        "records": [{"key": b"key", "value": b"value", "headers": [{"name": "name"}]}],
        "file_containing_symbol": "streamlog.v1.LogService",
    }
    fields = METHODS[method].input_type.fields_by_name
    return [{key: value for key, value in by_name.items() if key in fields}]
