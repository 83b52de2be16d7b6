"""Keeps the resources for which a connection has sent shared access signatures.

A signature covers the address that its URL names, and every address below that one. The URL's host
is ignored, because a node does not know its names behind a load balancer.
"""

from __future__ import annotations

import math
from itertools import accumulate
from typing import Final

from streamlog.model.access.signatures import SharedAccessSignature
from streamlog.model.messaging.entities import entity_name
from streamlog.model.messaging.envelope import TEXT_BYTES_MAX
from streamlog.protocols.amqp1.errors import limit_exceeded_error
from streamlog.protocols.servicebus.errors import argument_error
from streamlog.protocols.servicebus.requests import MANAGEMENT_SUFFIX

SCOPES_MAX: Final = 4_096


def scope_of(signature: SharedAccessSignature) -> str:
    """Return the path of the queue or topic that a shared access signature grants access to.

    Return "" if it covers the whole namespace. Raises Amqp1Error.
    """
    scope = entity_name(signature.resource)
    if len(scope.removesuffix(MANAGEMENT_SUFFIX).encode()) > TEXT_BYTES_MAX:
        raise argument_error(
            f"the path {scope!a:.60} of sr must have at most {TEXT_BYTES_MAX} bytes"
        )
    return scope


class SignatureScopes:
    """The queue and topic paths that a connection's shared access signatures cover, with their expiry.

    All of the signatures have been verified, and were made with the same API key.
    """

    def __init__(self, key_id: str) -> None:
        self.key_id = key_id
        self._expiry_ms_by_path: dict[str, int] = {}
        self._earliest_expiry_ms = math.inf

    def __bool__(self) -> bool:
        return bool(self._expiry_ms_by_path)

    def add(self, scope: str, expires_at_ms: int) -> None:
        """Allow a path until `expires_at_ms`, or extend its expiry. Raises Amqp1Error at SCOPES_MAX."""
        if scope not in self._expiry_ms_by_path and len(self._expiry_ms_by_path) >= SCOPES_MAX:
            raise limit_exceeded_error(SCOPES_MAX, "signed resources for a connection")
        self._expiry_ms_by_path[scope] = max(expires_at_ms, self._expiry_ms_by_path.get(scope, 0))
        self._earliest_expiry_ms = min(self._earliest_expiry_ms, expires_at_ms)

    def covers(self, address: str, now_ms: float) -> bool:
        """Return whether a signature that is still valid allows this address."""
        paths = accumulate(address.split("/"), "{}/{}".format)
        return any(self._expiry_ms_by_path.get(path, 0) > now_ms for path in ("", *paths))

    def drop_expired(self, now_ms: float) -> bool:
        """Forget the expired signatures, and return whether any may have been removed.

        False means that none had expired. True may also be returned if a signature was renewed in time.
        """
        if now_ms < self._earliest_expiry_ms:
            return False
        self._expiry_ms_by_path = {
            path: expiry_ms
            for path, expiry_ms in self._expiry_ms_by_path.items()
            if expiry_ms > now_ms
        }
        self._earliest_expiry_ms = min(self._expiry_ms_by_path.values(), default=math.inf)
        return True
