"""The codec agrees with pamqp, an independent implementation, and refuses malformed data."""

from datetime import UTC, datetime
from decimal import Decimal
from random import Random
from typing import Any

import pytest
from pamqp import commands, decode, frame, header

from streamlog.model.errors import Reason, StreamlogError
from streamlog.model.messaging.envelope import TEXT_PROPERTIES, Envelope
from streamlog.model.messaging.values import Scalar
from streamlog.protocols.amqp.content import (
    decode_envelope,
    encode_content_frames,
    encode_properties,
)
from streamlog.protocols.amqp.errors import AmqpError, AmqpReplyCode
from streamlog.protocols.amqp.fields import NESTING_MAX, AmqpFieldReader, encode_field
from streamlog.protocols.amqp.methods import METHODS, decode_method, encode_method_frame


@pytest.mark.filterwarnings("ignore:This command is deprecated")
def test_every_method_is_encoded_as_pamqp_does():
    rng = Random(1)
    theirs: Any
    for name, method in [*METHODS.items()] * 8:
        arguments = {
            field: {"s": field, "S": b"data", "F": {"a": "b"}, "": rng.random() < 0.5}.get(kind, n)
            for n, (field, kind) in enumerate(method.fields, 1)
            if field != "_"
        }
        _, channel, theirs = frame.unmarshal(
            data := encode_method_frame(7, name, *arguments.values())
        )
        assert (channel, theirs.name.lower()) == (7, name.replace("-", ""))
        for field, value in arguments.items():
            assert getattr(theirs, field) == ("data" if value == b"data" else value), name
        theirs.validate = lambda: None  # It wants the text "0" in some reserved fields.
        assert frame.marshal(theirs, 7) == data
        assert decode_method(data[7:-1]) == (name, arguments)
    ids = {method.id for method in METHODS.values()}
    missing = [each.__name__ for index, each in commands.INDEX_MAPPING.items() if index not in ids]
    assert missing == ["Secure", "SecureOk"]


def test_every_type_of_value_is_encoded_as_pamqp_expects():
    pairs = [
        *((each, each) for each in (True, None, -(1 << 40), 0.1, "é", b"\xff", [{"a": []}])),
        *((Scalar(f"int{bits}", -5), -5) for bits in (8, 16, 32)),
        *((Scalar(f"uint{bits}", 2**bits - 1), 2**bits - 1) for bits in (8, 16, 32)),
        (Scalar("float32", 1.5), 1.5),
        (Scalar("decimal", (2, 314)), Decimal("3.14")),
        (Scalar("timestamp", 86_400), datetime(1970, 1, 2, tzinfo=UTC)),
    ]
    for ours, theirs in pairs:
        data = encode_field("F", {"v": ours})
        assert decode.field_table(data) == (len(data), {"v": theirs})
        assert AmqpFieldReader(data).read_field("F") == {"v": ours}


def test_every_property_is_encoded_as_pamqp_does():
    values: dict[str, Any] = {
        name: name
        for name in TEXT_PROPERTIES
        if name not in {"type", "cluster_id", "client_id", "group_id"}
        and not name.startswith("sb_")
    }
    values |= {"delivery_mode": 2, "priority": 9}
    moment = datetime.fromtimestamp(5, UTC)
    theirs = commands.Basic.Properties(
        **values, message_type="t", timestamp=moment, headers={"a": "b"}
    )
    data = frame.marshal(header.ContentHeader(0, 0, theirs), 3)
    ours = Envelope("x", "k", {**values, "type": "t", "timestamp": 5}, {"a": "b"})
    assert encode_content_frames(3, encode_properties(ours), b"", 100) == data
    assert decode_envelope("x", "k", data[19:-1]) == ours


@pytest.mark.parametrize("wrap", [lambda value: [value], lambda value: {"": value}])
def test_nesting_is_bounded(wrap):
    value = None
    for _ in range(NESTING_MAX - 1):
        value = wrap(value)
    assert AmqpFieldReader(encode_field("F", {"": value})).read_field("F") == {"": value}
    with pytest.raises(AmqpError, match="more than 32 levels"):
        AmqpFieldReader(encode_field("F", {"": wrap(value)})).read_field("F")


def test_a_payload_of_the_wrong_length_is_refused():
    payload = encode_method_frame(1, "queue.bind", "q", "x", "k", False, {"a": [1]})[7:-1]
    for data in (*(payload[:size] for size in range(len(payload))), payload + b"\0"):
        with pytest.raises(AmqpError, match="FRAME_ERROR"):
            decode_method(data)


def test_a_long_reply_text_is_cut_between_characters():
    _, text, *ids = AmqpError(AmqpReplyCode.NOT_FOUND, "é" * 200).to_close_arguments(
        METHODS["queue.bind"].id
    )
    assert (len(text.encode()), ids) == (254, [50, 20])


def test_the_largest_headers_are_left_out_if_a_frame_has_no_room():
    kept = {"small": "a", "large": "b" * 100_000}
    data = encode_properties(Envelope(headers={"largest": "c" * 100_001, **kept}))
    assert decode_envelope("", "", data).headers == {**kept, "x-omitted-headers": 1}


def test_a_table_that_ends_within_a_pair_is_refused():
    pair = encode_field("F", {"name": "text"})[4:]
    for size in range(1, len(pair)):
        with pytest.raises(AmqpError, match="longer than"):
            AmqpFieldReader(pair[:size]).read_table()


def test_failures_of_the_cluster_close_the_connection():
    reasons = Reason.REQUEST_TIMED_OUT, Reason.LEADERSHIP_LOST, Reason.UNSUPPORTED_VERSION
    assert [AmqpError.from_error(StreamlogError(each, "")).code for each in reasons] == [
        320,
        320,
        530,
    ]
