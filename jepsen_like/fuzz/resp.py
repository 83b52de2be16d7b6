"""This target fuzzes the decoder of the commands of Redis clients.

Valid commands must decode unchanged, both as arrays and inline. Mutated ones must either decode or be
refused, however the bytes are split, and an error must be exactly one line. What
`peek_small_command` accepts must decode to the same words.
"""

from __future__ import annotations

from random import Random

from jepsen_like.fuzz.mutations import mutate_bytes
from jepsen_like.fuzz.runner import Check
from streamlog.protocols.redis import resp, table


def prepare() -> Check:
    """Return the check of one input."""
    return _check


def _check(rng: Random) -> str:
    words = rng.choice(sorted(table.COMMANDS)).encode().split(b"|")
    for _ in range(rng.randrange(6)):
        words.append(bytes(rng.choices(b"a1 *$\r\n\0\xff\"'\\", k=rng.randrange(12))))
    quoted = (b'"%b"' % b"".join(b"\\x%02x" % byte for byte in word) for word in words)
    data = resp.encode(words, 2) + b" ".join(quoted) + rng.choice((b"\n", b"\r\n"))
    limits = rng.choice((resp.LIMITS_BEFORE_LOGIN, resp.LIMITS_AFTER_LOGIN))
    assert _decode(data, rng.randint(1, 50), limits) == ([words, words], "")
    commands, refusal = _decode(data := mutate_bytes(rng, data), 1 << 20, limits)
    assert (commands, refusal) == _decode(data, rng.randint(1, 9), limits)
    if peeked := resp.peek_small_command(bytearray(data)):
        assert _decode(data[: peeked[1]], 1 << 20, resp.LIMITS_AFTER_LOGIN) == ([peeked[0]], "")
    for each in filter(None, commands):
        try:
            table.find_command(each)
        except resp.RedisError as error:
            lines = resp.encode(error, 2).splitlines()
            assert len(lines) == 1
    return "refused" if refusal else "accepted"


def _decode(
    data: bytes, step: int, limits: resp.RedisCommandLimits
) -> tuple[list[list[bytes]], str]:
    decoder, buffer, commands = resp.RespDecoder(), bytearray(), []
    try:
        for at in range(0, len(data), step):
            buffer += data[at : at + step]
            while (words := decoder.take_command(buffer, limits)) is not None:
                commands.append(words)
    except resp.RedisError as error:
        return commands, str(error)
    return commands, ""
