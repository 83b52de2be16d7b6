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

from replication.ports import IncomingCall, Random, ServerStream
from streamlog.access.audit import AccessAudit, caller_host
from streamlog.access.authenticator import AuthenticatedUser, Authenticator
from streamlog.access.passwords import PasswordChecker
from streamlog.cluster.calls import decode_request, to_call_failed
from streamlog.cluster.view import ClusterView
from streamlog.model.access.entries import USER_PREFIX
from streamlog.model.access.scram import (
    MECHANISMS,
    SHA_256,
    SHA_512,
    ScramCredential,
    ScramFailed,
    ScramServer,
    decoy_credential,
)
from streamlog.model.access.signatures import SharedAccessSignature
from streamlog.model.errors import Reason, StreamlogError
from streamlog.model.settings.live import LiveSettings
from streamlog.model.shares import SharedLimit
from streamlog.serving.turns import PerAddressSemaphore
from streamlog.v1.access_service_pb2 import LoginRequest, LoginResponse

LOGINS_MAX: Final = 1_000
LOGINS_PER_ADDRESS_MAX: Final = 20
"""The most concurrent logins from one address."""
QUEUED_LOGIN_SLOTS_MAX: Final = 256
QUEUED_SLOTS_PER_ADDRESS_MAX: Final = 16
"""The most logins from one IP address that `wait_for_slot` lets run at once.

The rest of the address's LOGINS_PER_ADDRESS_MAX concurrent logins are left for gRPC's Login stream.
"""
FAILURES_IN_A_ROW_MAX: Final = 20
"""The number of consecutive failed logins at which an IP address is suspected of guessing passwords.

Its waiting logins are then no longer exempt from the login timeout. They also count against the
limit on connections that have not logged in. See `is_login_queued`.
"""
LOGIN_TIMEOUT_MS: Final = 5_000
FAILURE_PAUSE_MS: Final = 100
NONCE_BYTES: Final = 24


@dataclass(frozen=True, slots=True)
class ScramChallenge:
    """The state of a SCRAM login between the node's challenge and the client's proof."""

    scram: ScramServer
    credential: ScramCredential
    message: bytes
    """The challenge to send to the client, which SCRAM calls the server-first-message."""


class LoginService:
    """Handles SCRAM, password and token logins for all protocols, and limits how many run at once.

    Each failed login is written to the audit log, and raised as StreamlogError.
    """

    def __init__(
        self,
        settings: LiveSettings,
        view: ClusterView,
        random: Random,
        passwords: PasswordChecker,
        authenticator: Authenticator,
        audit: AccessAudit,
    ) -> None:
        self._settings = settings
        self._view = view
        self._random = random
        self._authenticator = authenticator
        self._audit = audit
        self._password_checker = passwords
        self._queue_semaphore = PerAddressSemaphore(
            QUEUED_LOGIN_SLOTS_MAX, QUEUED_SLOTS_PER_ADDRESS_MAX
        )
        self._queued_logins: Counter[tuple[str, str]] = Counter()
        """The number of logins that are waiting or running in `wait_for_slot`, by listener and peer address.

        It is a count because a new connection may reuse the port of an earlier one.
        """
        self._failures_by_address: dict[str, int] = {}
        """The number of failed logins since the last successful one, for each IP address with queued logins.
        """
        self._concurrent_login_slots = SharedLimit(LOGINS_MAX)
        """The limit on concurrent logins. It is divided among IP addresses, as the user is not yet known."""

    async def serve(self, stream: ServerStream) -> None:
        """Serve a Login stream, which runs SCRAM and returns a session token. Raises CallFailed."""
        try:
            self._authenticator.check_ready()
            with self.occupy_slot(stream.call):
                async with asyncio.timeout(LOGIN_TIMEOUT_MS / 1_000):
                    response = await self._run_scram_exchange(stream)
        except TimeoutError:
            reason = f"the login took more than {LOGIN_TIMEOUT_MS} ms"
            timeout_error = self._authenticator.audit_and_build_login_error(
                stream.call, reason, public_reason=Reason.SESSION_EXPIRED
            )
            raise to_call_failed(timeout_error) from None
        except StreamlogError as error:
            raise to_call_failed(error) from None
        await stream.send(response.SerializeToString())

    @asynccontextmanager
    async def wait_for_slot(self, call: IncomingCall) -> AsyncIterator[None]:
        """Wait until the limits on concurrent logins allow another, and hold that slot in a `with` block.

        This is for protocols that cannot tell a client to retry later.
        """
        address = caller_host(call)
        has_acquired_semaphore = False
        self._queued_logins[listener_and_peer := (call.listener, call.peer)] += 1
        try:
            await self._queue_semaphore.acquire(address)
            has_acquired_semaphore = True
            while self._has_no_free_slot(address):
                await asyncio.sleep(FAILURE_PAUSE_MS / 1_000)
            with self.occupy_slot(call):
                yield
            self._failures_by_address.pop(address, None)
        except StreamlogError:
            self._failures_by_address[address] = self._failures_by_address.get(address, 0) + 1
            raise
        finally:
            self._queued_logins[listener_and_peer] -= 1
            if not self._queued_logins[listener_and_peer]:
                del self._queued_logins[listener_and_peer]
            if has_acquired_semaphore:
                self._queue_semaphore.release(address)
            if address not in self._queue_semaphore:
                self._failures_by_address.pop(address, None)

    def is_login_queued(self, call: IncomingCall) -> bool:
        """Return whether a connection's login is being delayed by the node's limit on concurrent logins.

        That is the case while the login is inside `wait_for_slot`. Return False for an address with
        FAILURES_IN_A_ROW_MAX failures, which may be guessing passwords.
        """
        return (call.listener, call.peer) in self._queued_logins and (
            self._failures_by_address.get(caller_host(call), 0) < FAILURES_IN_A_ROW_MAX
        )

    @contextmanager
    def occupy_slot(self, call: IncomingCall) -> Iterator[None]:
        """Count a login against the limits on concurrent logins for a `with` block, or raise OVERLOADED.

        Credentials may be checked only inside such a block.
        """
        if self._has_no_free_slot(address := caller_host(call)):
            reason = f"too many logins at a time: {LOGINS_PER_ADDRESS_MAX} per address, {LOGINS_MAX} in total"
            self._audit.record_refusal("login_refused", call, "", reason)
            raise StreamlogError(Reason.OVERLOADED, reason, retry_after_ms=FAILURE_PAUSE_MS)
        self._concurrent_login_slots.take(address)
        try:
            yield
        except BaseException:
            asyncio.get_running_loop().call_later(
                FAILURE_PAUSE_MS / 1_000, self._concurrent_login_slots.release, address
            )
            raise
        self._concurrent_login_slots.release(address)

    def start_scram(
        self, call: IncomingCall, mechanism: str, client_first: bytes
    ) -> ScramChallenge:
        """Answer a client's first SCRAM message with a challenge, even if its user does not exist."""
        try:
            scram = ScramServer(client_first)
        except ScramFailed as error:
            raise self._authenticator.audit_and_build_login_error(call, str(error)) from None
        credential = self._credential_or_decoy(scram.user, mechanism)
        nonce = self._random.getrandbits(8 * NONCE_BYTES).to_bytes(NONCE_BYTES)
        return ScramChallenge(scram, credential, scram.first_message(credential, nonce))

    async def finish_scram(
        self, call: IncomingCall, challenge: ScramChallenge, client_final: bytes
    ) -> tuple[AuthenticatedUser, bytes]:
        """Verify the client's SCRAM proof, and return the user and the node's final SCRAM message."""
        user = challenge.scram.user
        credential = challenge.credential
        try:
            server_final = challenge.scram.final_message(client_final)
        except ScramFailed as error:
            await self._refuse_after_pause(
                call, user, credential, str(error), _failure_pause_end_s()
            )
        return self._verify_and_audit(
            call, AuthenticatedUser(user, credential.mechanism, credential)
        ), server_final

    async def log_in_by_password(
        self, call: IncomingCall, user: str, password: str
    ) -> AuthenticatedUser:
        """Log in a client that sends the password itself, as with SASL PLAIN."""
        has_sha_256 = self._authenticator.credential_of(user, SHA_256) is not None
        credential = self._credential_or_decoy(user, SHA_256 if has_sha_256 else SHA_512)
        is_correct, began_s = await self._password_checker.check(credential, password)
        if not is_correct:
            respond_at_s = (
                began_s + FAILURE_PAUSE_MS / 1_000
            )  # It hides which credential was tried.
            await self._refuse_after_pause(call, user, credential, "wrong password", respond_at_s)
        return self._verify_and_audit(call, AuthenticatedUser(user, "PLAIN", credential))

    async def log_in_by_token(self, call: IncomingCall, token: str) -> AuthenticatedUser:
        """Log in with an API key, JWT or session token that a client sends once for its connection."""
        return await self._authenticator.identify(replace(call, authorization=f"Bearer {token}"))

    def log_in_by_signature(
        self, call: IncomingCall, signature: SharedAccessSignature
    ) -> AuthenticatedUser:
        """Log in a Service Bus client by its shared access signature.

        The caller must enforce the signature's resource scope and its expiry time.
        """
        return self._authenticator.identify_by_signature(call, signature)

    def _has_no_free_slot(self, address: str) -> bool:
        return self._concurrent_login_slots.held_by(
            address
        ) >= LOGINS_PER_ADDRESS_MAX or not self._concurrent_login_slots.may_take(address)

    def _credential_or_decoy(self, user: str, mechanism: str) -> ScramCredential:
        """Return the user's stored credential, or a decoy that hides that the user does not exist."""
        state = self._view.state
        decoy = decoy_credential(mechanism, user, state.decoy_key if state else b"")
        return self._authenticator.credential_of(user, mechanism) or decoy

    def _verify_and_audit(
        self, call: IncomingCall, identity: AuthenticatedUser
    ) -> AuthenticatedUser:
        self._authenticator.verify(call, identity)
        self._audit.record_login(call, USER_PREFIX + identity.user, identity.mechanism, "")
        return identity

    async def _refuse_after_pause(
        self,
        call: IncomingCall,
        user: str,
        tried_credential: ScramCredential,
        reason: str,
        respond_at_s: float,
    ) -> NoReturn:
        if self._authenticator.credential_of(user, tried_credential.mechanism) is None:
            # The name is not logged: it may be a password, mistyped.
            user = ""
            reason = "no user of that name has a password"
        refusal = self._authenticator.audit_and_build_login_error(call, reason, user)
        await asyncio.sleep(respond_at_s - asyncio.get_running_loop().time())
        raise refusal from None

    async def _run_scram_exchange(self, stream: ServerStream) -> LoginResponse:
        first_request = decode_request(LoginRequest, await stream.receive() or b"")
        if (mechanism := first_request.mechanism) not in MECHANISMS:
            raise StreamlogError(
                Reason.INVALID_REQUEST,
                f"mechanism is {mechanism[:20]!r}, it must be {' or '.join(MECHANISMS)}",
            )
        challenge = self.start_scram(stream.call, mechanism, first_request.message)
        await stream.send(LoginResponse(message=challenge.message).SerializeToString())
        final_request = decode_request(LoginRequest, await stream.receive() or b"")
        identity, server_final = await self.finish_scram(
            stream.call, challenge, final_request.message
        )
        lifetime_ms = self._settings.current.session_lifetime_ms
        token = self._authenticator.issue_session_token(
            identity.user, challenge.credential, lifetime_ms
        )
        return LoginResponse(message=server_final, session_token=token, lifetime_ms=lifetime_ms)


def _failure_pause_end_s() -> float:
    return asyncio.get_running_loop().time() + FAILURE_PAUSE_MS / 1_000
