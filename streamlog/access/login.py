"""The Login stream: SCRAM, and a session token for it.

An unknown user goes through the same steps as a known one, and gets the same answer after the same
pause. A failed login keeps its place for that pause even when the caller hangs up, which bounds how
fast an address can guess.
"""

from __future__ import annotations

import asyncio
from collections import Counter
from typing import Final

from replication.ports import Random, ServerStream
from streamlog.access.audit import Audit, address_of
from streamlog.access.authenticator import Authenticator, Identity
from streamlog.cluster.calls import decoded, to_call_failed
from streamlog.cluster.view import ClusterView
from streamlog.model.access.entries import USER
from streamlog.model.access.scram import MECHANISMS, ScramFailed, ScramServer, decoy
from streamlog.model.errors import Reason, StreamlogError
from streamlog.model.settings.live import LiveSettings
from streamlog.v1.access_service_pb2 import LoginRequest, LoginResponse

LOGINS_MAX: Final = 1_000
LOGINS_PER_ADDRESS_MAX: Final = 20
"""At a time."""
TIMEOUT_MS: Final = 5_000
FAILURE_PAUSE_MS: Final = 100
NONCE_BYTES: Final = 24


class Logins:
    """Serves Login."""

    def __init__(
        self,
        settings: LiveSettings,
        view: ClusterView,
        random: Random,
        authenticator: Authenticator,
        audit: Audit,
    ) -> None:
        self._settings, self._view, self._random = settings, view, random
        self._authenticator, self._audit = authenticator, audit
        self._open: Counter[str] = Counter()
        """By address."""

    async def serve(self, stream: ServerStream) -> None:
        """One exchange. Raises CallFailed."""
        try:
            self._authenticator.check_ready()
            await stream.send((await self._limited(stream)).SerializeToString())
        except StreamlogError as error:
            raise to_call_failed(error) from None

    async def _limited(self, stream: ServerStream) -> LoginResponse:
        call, address = stream.call, address_of(stream.call)
        if self._open[address] >= LOGINS_PER_ADDRESS_MAX or self._open.total() >= LOGINS_MAX:
            why = f"too many logins at a time: {LOGINS_PER_ADDRESS_MAX} an address, {LOGINS_MAX} in all"
            self._audit.refusal("login_refused", call, "", why)
            raise StreamlogError(Reason.OVERLOADED, why, retry_after_ms=FAILURE_PAUSE_MS)
        self._open[address] += 1
        held_s = FAILURE_PAUSE_MS / 1_000
        try:
            async with asyncio.timeout(TIMEOUT_MS / 1_000):
                response = await self._exchange(stream)
            held_s = 0
            return response
        except TimeoutError:
            why = f"the login took more than {TIMEOUT_MS} ms"
            raise self._authenticator.refusal(call, why, told=Reason.SESSION_EXPIRED) from None
        finally:
            asyncio.get_running_loop().call_later(held_s, self._release, address)

    def _release(self, address: str) -> None:
        self._open[address] -= 1
        if not self._open[address]:
            del self._open[address]

    async def _exchange(self, stream: ServerStream) -> LoginResponse:
        call, authenticator = stream.call, self._authenticator
        first = decoded(LoginRequest, await stream.receive() or b"")
        if (mechanism := first.mechanism) not in MECHANISMS:
            raise StreamlogError(
                Reason.INVALID_REQUEST,
                f"mechanism is {mechanism[:20]!r}, it must be {' or '.join(MECHANISMS)}",
            )
        try:
            scram = ScramServer(first.message)
        except ScramFailed as error:
            raise authenticator.refusal(call, str(error)) from None
        user, state = scram.user, self._view.state
        made_up = decoy(mechanism, user, state.decoy_key if state else b"")
        credential = authenticator.credential_of(user, mechanism) or made_up
        nonce = self._random.getrandbits(8 * NONCE_BYTES).to_bytes(NONCE_BYTES)
        await stream.send(LoginResponse(message=scram.first(credential, nonce)).SerializeToString())
        try:
            final = scram.final(decoded(LoginRequest, await stream.receive() or b"").message)
        except ScramFailed as error:
            loop = asyncio.get_running_loop()
            answer_at = loop.time() + FAILURE_PAUSE_MS / 1_000
            if credential is made_up:  # The name is not logged: it may be a password, mistyped.
                refusal = authenticator.refusal(call, "no user of that name has a password")
            else:
                refusal = authenticator.refusal(call, str(error), user)
            await asyncio.sleep(answer_at - loop.time())
            raise refusal from None
        authenticator.verify(call, Identity(user, mechanism, credential))
        self._audit.login(call, USER + user, mechanism, "")
        lifetime_ms = self._settings.now.session_lifetime_ms
        token = authenticator.session_token(user, credential, lifetime_ms)
        return LoginResponse(message=final, session_token=token, lifetime_ms=lifetime_ms)
