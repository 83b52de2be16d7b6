"""The codec: bytes as the protocol has them, and its bounds."""

from random import Random

import pytest

from contract.kafka import ROOT
from contract.pages.kafka_apis import message_classes, render
from jepsen_like.fuzz.kafka import sample
from jepsen_like.sim.ports.scheduler import silence
from streamlog.protocols.kafka.codec import ELEMENTS_MAX, Malformed, decode, encode
from streamlog.protocols.kafka.messages.api_versions import ApiVersionsRequest
from streamlog.protocols.kafka.messages.delete_groups import DeleteGroupsRequest
from streamlog.protocols.kafka.messages.sasl_authenticate import SaslAuthenticateRequest
from tests.support.simulated.kafka_world import KafkaWorld


def test_every_version_of_every_message_comes_back():
    rng = Random(1)
    for kind in message_classes():
        for version in kind.VERSIONS:
            message = sample(rng, kind, version)
            assert decode(kind, version, encode(message, version)) == message


def test_bytes_of_both_forms_and_unknown_tags():
    message = DeleteGroupsRequest(["é"])
    assert encode(message, 1).hex(" ") == "00 00 00 01 00 02 c3 a9"
    assert encode(message, 2).hex(" ") == "02 03 c3 a9 00"
    assert decode(DeleteGroupsRequest, 2, bytes.fromhex("02 03 c3 a9 01 07 01 ff")) == message


@pytest.mark.parametrize(
    ("data", "words"),
    [
        ("02 05 61", "4 bytes are expected"),
        ("00 00", "must not be null"),
        ("02 02 ff 00", "not UTF-8"),
        ("80 80 80 80 80 01", "more than five bytes"),
        ("ff ff ff ff 07", f"at most {ELEMENTS_MAX}"),
        ("02 81 80 02", "a string of 32768 bytes"),
        ("01 ff ff 07", f"at most {ELEMENTS_MAX}"),
    ],
)
def test_malformed_bytes_are_refused(data, words):
    with pytest.raises(Malformed, match=words):
        decode(DeleteGroupsRequest, 2, bytes.fromhex(data))


def test_long_texts_are_cut_between_characters():
    data = encode(DeleteGroupsRequest(["é" * 20_000]), 0)
    assert decode(DeleteGroupsRequest, 0, data) == DeleteGroupsRequest(["é" * 16_383])


def test_secrets_are_in_no_repr():
    assert "pencil" not in repr(SaslAuthenticateRequest(b"pencil"))


def test_the_page_of_apis_is_current():
    assert (ROOT / "docs/reference/kafka-apis.md").read_text() == render()
    with silence():
        world = KafkaWorld(nodes=1)
        served = {each.api_key for each in world.kafka().ask(ApiVersionsRequest()).api_keys}
        world.dispose()
    assert served == {kind.KEY for kind in message_classes("Request")}
