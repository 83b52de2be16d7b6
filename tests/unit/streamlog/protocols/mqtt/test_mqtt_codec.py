"""The codec agrees with paho, an independent implementation, and maps any message to valid MQTT."""

from random import Random

from paho.mqtt.properties import Properties, VariableByteIntegers
from paho.mqtt.reasoncodes import ReasonCode

from jepsen_like.fuzz.mqtt import sample_properties
from streamlog.model.errors import Reason, StreamlogError
from streamlog.model.messaging.envelope import Envelope
from streamlog.protocols.mqtt import packets
from streamlog.protocols.mqtt.answers import MqttResponseEncoder
from streamlog.protocols.mqtt.errors import MqttError
from streamlog.protocols.mqtt.messages import ORIGINAL_PREFIX, to_mqtt_properties
from streamlog.protocols.mqtt.packets import MqttPacketReader, encode_properties, with_size_prefix


def test_varints_are_encoded_as_paho_does():
    for value in (0, 127, 128, 16_383, 16_384, 2_097_151, 2_097_152, 268_435_455):
        assert (data := packets.encode_varint(value)) == VariableByteIntegers.encode(value)
        assert packets.decode_varint(data, 0) == (value, len(data))
        assert packets.decode_varint(data[:-1], 0) == (0, len(data))


def test_properties_are_encoded_as_paho_does():
    rng = Random(1)
    for kind in [*range(packets.PINGREQ), packets.DISCONNECT] * 20:
        ours = sample_properties(rng, kind)
        if "maximum_packet_size" in ours:
            ours["maximum_packet_size"] = 70_000  # paho refuses the highest values.
        theirs = Properties(kind or 99).unpack(with_size_prefix(encode_properties(ours)))[0]
        assert MqttPacketReader(theirs.pack()).read_properties(kind) == ours


def test_every_error_gets_a_code_that_its_packet_may_have():
    answers = MqttResponseEncoder(5, packet_bytes_max=6)
    for reason in Reason:
        error = MqttError.from_error(StreamlogError(reason, "the reason does not fit"))
        for data, at in (
            (answers.encode_connack_error(error), 3),
            (answers.encode_disconnect(error), 2),
            (answers.encode_subscription_ack(packets.SUBACK, 1, [error]), 5),
        ):
            assert ReasonCode(data[0] >> 4, identifier=data[at]).is_failure


def test_what_other_producers_write_becomes_valid_properties():
    forged = {"response_topic": "#"}, {"topic_alias": 1}, {"will_delay": 1}
    for original in (b"\xff", *(with_size_prefix(encode_properties(each)) for each in forged)):
        envelope = Envelope(
            "", "", {"reply_to": "a#\udcff"}, protocol_details=ORIGINAL_PREFIX + original
        )
        envelope.headers = {"\0\udcff": "é" * 40_000, "n": [1, None], "b": b"\xff"}
        data = with_size_prefix(encode_properties(to_mqtt_properties(envelope)))
        assert MqttPacketReader(data).read_properties(packets.PUBLISH) == {
            "response_topic": "$reply/a%23%FF",
            "user": [("??", "é" * 32_767), ("n", "[1,null]"), ("b", "/w==")],
        }
