"""This target mutates one of the four messages of a SCRAM exchange.

The login must fail unless the mutated message still means the same.
"""

from __future__ import annotations

from base64 import b64decode
from functools import partial
from random import Random
from typing import Final

from jepsen_like.fuzz.mutations import mutate_bytes, mutate_text
from jepsen_like.fuzz.runner import Check
from streamlog.model.access import scram

_STEPS: Final = ("client-first", "server-first", "client-final", "server-final")
_SALT: Final = bytes(range(scram.SALT_BYTES))


def prepare() -> Check:
    """Derive the keys once per mechanism, because that is slow, and return the check."""
    arguments = [(mechanism, "pencil", _SALT, scram.ITERATIONS) for mechanism in scram.MECHANISMS]
    known = [(scram.derive_credential(*each), scram.salted_password(*each)) for each in arguments]
    return partial(_exchange, known)


def _exchange(known: list[tuple[scram.ScramCredential, bytes]], rng: Random) -> str:
    credential, salted = rng.choice(known)
    user = mutate_text(rng, "a=b,c").replace("\0", "")[:64] or "user"
    changed = rng.choice(_STEPS)
    passed: list[tuple[str, bytes, bytes]] = []

    def carry(sent: bytes) -> bytes:
        step, arrived = _STEPS[len(passed)], sent
        if step == changed:
            arrived = _mutate(rng, sent)
        passed.append((step, sent, arrived))
        return arrived

    client = scram.ScramClient(credential.mechanism, user, rng.randbytes(18))
    try:
        server = scram.ScramServer(carry(client.first_message))
        _, iterations = client.read_challenge(
            carry(server.first_message(credential, rng.randbytes(18)))
        )
        assert scram.ITERATIONS_MIN <= iterations <= scram.ITERATIONS_MAX, passed
        last = server.final_message(carry(client.final_message(salted)))
        assert server.user == user, passed
        assert all(_means_the_same(*each) for each in passed), passed
        client.verify(carry(last))
        assert _means_the_same(*passed[-1]), passed
    except scram.ScramFailed:
        assert any(sent != arrived for _, sent, arrived in passed), passed
        return f"{changed} refused at {passed[-1][0]}"
    return f"{changed} accepted"


def _mutate(rng: Random, message: bytes) -> bytes:
    attributes = message.split(b",")
    at = rng.randrange(len(attributes))
    if rng.random() < 0.8:
        attributes[at] = mutate_bytes(rng, attributes[at])
    else:
        other = rng.choice((*attributes, b"y", b"a=admin", b"m=1", b"p=tls-unique", b"i=1"))
        attributes[at : at + rng.randrange(2)] = [other]
    return b",".join(attributes)


def _means_the_same(step: str, sent: bytes, arrived: bytes) -> bool:
    """Return whether two messages differ only in parts that SCRAM does not sign.

    Those are the spare bits of the proof's base64, and extensions of the last message.
    """
    if step == "client-final":
        (signed, proof), (other, its_proof) = sent.rsplit(b",p=", 1), arrived.rsplit(b",p=", 1)
        return signed == other and b64decode(proof) == b64decode(its_proof)
    return sent == (arrived.partition(b",")[0] if step == "server-final" else arrived)
