"""Base-128 variable-length integers, as protobuf and Kafka write them.

Each format keeps its own decoder, because they differ in what they accept: Kafka's requests allow
five bytes, Kafka's records refuse padding, and protobuf allows both ten bytes and padding.
"""


def varint(value: int) -> bytes:
    """Encode a non-negative integer as a base-128 varint, as protobuf and Kafka do."""
    if value < 0x80:
        return value.to_bytes()
    encoded_value = bytearray()
    while value > 0x7F:
        encoded_value.append(value & 0x7F | 0x80)
        value >>= 7
    encoded_value.append(value)
    return bytes(encoded_value)


def zigzag_varint(value: int) -> bytes:
    """Encode a signed 64-bit integer, so that small negative values stay short."""
    return varint(value << 1 ^ value >> 63)
