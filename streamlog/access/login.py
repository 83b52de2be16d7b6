"""Implements the Login stream, and the login steps that Kafka's SASL also uses.

An unknown user goes through the same steps as a known one, and gets the same answer after the same
pause. A failed login occupies its slot during that pause even if the caller disconnects. This
limits how fast one address can guess passwords.
"""

from __future__ import annotations

import asyncio
from collections import Counter
from collections.abc import AsyncIterator, Iterator
from contextlib import asynccontextmanager, contextmanager
from dataclasses import dataclass, replace
from typing import Final, NoReturn

from replication.ports import Call, Random, ServerStream
from streamlog.access.audit import Audit, address_of
from streamlog.access.authenticator import Authenticator, Identity
from streamlog.access.passwords import Passwords
from streamlog.cluster.calls import decoded, to_call_failed
from streamlog.cluster.view import ClusterView
from streamlog.model.access.entries import USER
from streamlog.model.access.scram import (
    MECHANISMS,
    SHA_256,
    SHA_512,
    ScramCredential,
    ScramFailed,
    ScramServer,
    decoy,
)
from streamlog.model.access.signatures import Signature
from streamlog.model.errors import Reason, StreamlogError
from streamlog.model.settings.live import LiveSettings
from streamlog.model.shares import Shares
from streamlog.serving.turns import Turns
from streamlog.v1.access_service_pb2 import LoginRequest, LoginResponse

LOGINS_MAX: Final = 1_000
LOGINS_PER_ADDRESS_MAX: Final = 20
"""The most concurrent logins from one address."""
TURNS_MAX: Final = 256
TURNS_PER_ADDRESS_MAX: Final = 16
"""The most slots for one address's queued logins. The others are left for the Login stream."""
FAILURES_IN_A_ROW_MAX: Final = 20
"""After this many failures, an address's waiting logins are no longer exempt from the login timeout.

They also count against the limit on connections that have not logged in. See `is_queued`.
"""
TIMEOUT_MS: Final = 5_000
FAILURE_PAUSE_MS: Final = 100
NONCE_BYTES: Final = 24


@dataclass(frozen=True, slots=True)
class Challenge:
    """A SCRAM exchange that waits for the client's proof."""

    scram: ScramServer
    credential: ScramCredential
    message: bytes
    """The server-first-message."""


class Logins:
    """Runs the logins of a node. Each step audits a refusal and raises it as StreamlogError."""

    def __init__(
        self,
        settings: LiveSettings,
        view: ClusterView,
        random: Random,
        passwords: Passwords,
        authenticator: Authenticator,
        audit: Audit,
    ) -> None:
        self._settings, self._view, self._random = settings, view, random
        self._authenticator, self._audit = authenticator, audit
        self._passwords = passwords
        self._turns = Turns(TURNS_MAX, TURNS_PER_ADDRESS_MAX)
        self._queued: Counter[tuple[str, str]] = Counter()
        """The number of logins inside `queued`, by listener and peer. A connection may reuse a port."""
        self._failures: dict[str, int] = {}
        """The failures since the last success of each address that has queued logins."""
        self._open = Shares(LOGINS_MAX)
        """The login slots. They are divided among addresses, because the user is not yet known."""

    async def serve(self, stream: ServerStream) -> None:
        """Serve a Login stream, which runs SCRAM and returns a session token. Raises CallFailed."""
        try:
            self._authenticator.check_ready()
            with self.limited(stream.call):
                async with asyncio.timeout(TIMEOUT_MS / 1_000):
                    response = await self._exchange(stream)
        except TimeoutError:
            why = f"the login took more than {TIMEOUT_MS} ms"
            late = self._authenticator.refusal(stream.call, why, told=Reason.SESSION_EXPIRED)
            raise to_call_failed(late) from None
        except StreamlogError as error:
            raise to_call_failed(error) from None
        await stream.send(response.SerializeToString())

    @asynccontextmanager
    async def queued(self, call: Call) -> AsyncIterator[None]:
        """Wait for a login slot and occupy it, for protocols that cannot ask a client to retry."""
        address, has_turn = address_of(call), False
        self._queued[key := (call.listener, call.peer)] += 1
        try:
            await self._turns.take(address)
            has_turn = True
            while self._is_full(address):
                await asyncio.sleep(FAILURE_PAUSE_MS / 1_000)
            with self.limited(call):
                yield
            self._failures.pop(address, None)
        except StreamlogError:
            self._failures[address] = self._failures.get(address, 0) + 1
            raise
        finally:
            self._queued[key] -= 1
            if not self._queued[key]:
                del self._queued[key]
            if has_turn:
                self._turns.give(address)
            if address not in self._turns:
                self._failures.pop(address, None)

    def is_queued(self, call: Call) -> bool:
        """Return whether a connection's login waits for the node, and is not from a guessing address."""
        return (call.listener, call.peer) in self._queued and (
            self._failures.get(address_of(call), 0) < FAILURES_IN_A_ROW_MAX
        )

    @contextmanager
    def limited(self, call: Call) -> Iterator[None]:
        """Occupy a login slot, or raise OVERLOADED. Credentials may be checked only while one is held."""
        if self._is_full(address := address_of(call)):
            why = f"too many logins at a time: {LOGINS_PER_ADDRESS_MAX} per address, {LOGINS_MAX} in total"
            self._audit.refusal("login_refused", call, "", why)
            raise StreamlogError(Reason.OVERLOADED, why, retry_after_ms=FAILURE_PAUSE_MS)
        self._open.take(address)
        try:
            yield
        except BaseException:
            asyncio.get_running_loop().call_later(
                FAILURE_PAUSE_MS / 1_000, self._open.give, address
            )
            raise
        self._open.give(address)

    def challenge(self, call: Call, mechanism: str, client_first: bytes) -> Challenge:
        """Perform the first step of SCRAM."""
        try:
            scram = ScramServer(client_first)
        except ScramFailed as error:
            raise self._authenticator.refusal(call, str(error)) from None
        credential = self._credential(scram.user, mechanism)
        nonce = self._random.getrandbits(8 * NONCE_BYTES).to_bytes(NONCE_BYTES)
        return Challenge(scram, credential, scram.first(credential, nonce))

    async def by_proof(
        self, call: Call, challenge: Challenge, client_final: bytes
    ) -> tuple[Identity, bytes]:
        """Perform the second step of SCRAM, and return the user and the server-final-message."""
        user, credential = challenge.scram.user, challenge.credential
        try:
            final = challenge.scram.final(client_final)
        except ScramFailed as error:
            await self._refuse(call, user, credential, str(error), _pause_end())
        return self._accepted(call, Identity(user, credential.mechanism, credential)), final

    async def by_password(self, call: Call, user: str, password: str) -> Identity:
        """Log in a client that sends the password itself, as with SASL PLAIN."""
        has_short = self._authenticator.credential_of(user, SHA_256) is not None
        stored = self._credential(user, SHA_256 if has_short else SHA_512)
        is_right, began_s = await self._passwords.check(stored, password)
        if not is_right:
            answer_at = began_s + FAILURE_PAUSE_MS / 1_000  # It hides which credential was tried.
            await self._refuse(call, user, stored, "wrong password", answer_at)
        return self._accepted(call, Identity(user, "PLAIN", stored))

    async def by_token(self, call: Call, token: str) -> Identity:
        """Log in a client that sends its token once instead of with every call."""
        return await self._authenticator.identify(replace(call, authorization=f"Bearer {token}"))

    def by_signature(self, call: Call, signature: Signature) -> Identity:
        """Log in a Service Bus client. `Authenticator.identify_signer` lists the caller's checks."""
        return self._authenticator.identify_signer(call, signature)

    def _is_full(self, address: str) -> bool:
        return self._open.held(address) >= LOGINS_PER_ADDRESS_MAX or not self._open.fits(address)

    def _credential(self, user: str, mechanism: str) -> ScramCredential:
        """Return the user's stored credential, or a decoy that hides that the user does not exist."""
        state = self._view.state
        made_up = decoy(mechanism, user, state.decoy_key if state else b"")
        return self._authenticator.credential_of(user, mechanism) or made_up

    def _accepted(self, call: Call, identity: Identity) -> Identity:
        self._authenticator.verify(call, identity)
        self._audit.login(call, USER + identity.user, identity.mechanism, "")
        return identity

    async def _refuse(
        self, call: Call, user: str, tried: ScramCredential, why: str, answer_at: float
    ) -> NoReturn:
        if self._authenticator.credential_of(user, tried.mechanism) is None:
            # The name is not logged: it may be a password, mistyped.
            user, why = "", "no user of that name has a password"
        refusal = self._authenticator.refusal(call, why, user)
        await asyncio.sleep(answer_at - asyncio.get_running_loop().time())
        raise refusal from None

    async def _exchange(self, stream: ServerStream) -> LoginResponse:
        first = decoded(LoginRequest, await stream.receive() or b"")
        if (mechanism := first.mechanism) not in MECHANISMS:
            raise StreamlogError(
                Reason.INVALID_REQUEST,
                f"mechanism is {mechanism[:20]!r}, it must be {' or '.join(MECHANISMS)}",
            )
        challenge = self.challenge(stream.call, mechanism, first.message)
        await stream.send(LoginResponse(message=challenge.message).SerializeToString())
        second = decoded(LoginRequest, await stream.receive() or b"")
        identity, final = await self.by_proof(stream.call, challenge, second.message)
        lifetime_ms = self._settings.now.session_lifetime_ms
        token = self._authenticator.session_token(identity.user, challenge.credential, lifetime_ms)
        return LoginResponse(message=final, session_token=token, lifetime_ms=lifetime_ms)


def _pause_end() -> float:
    return asyncio.get_running_loop().time() + FAILURE_PAUSE_MS / 1_000
