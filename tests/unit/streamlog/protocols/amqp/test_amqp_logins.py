"""Logins to a secured AMQP listener, and their end."""

import asyncio
from dataclasses import replace

import pytest

from replication.ports import ComputeWorker
from streamlog.access.ports import JwtClaims, KeysUnavailable
from streamlog.model.access.entries import Quota, User
from streamlog.protocols.amqp.fields import encode_field
from streamlog.protocols.amqp.methods import PROTOCOL_HEADER
from tests.support.simulated.amqp_world import SecuredAmqpWorld, message, method
from tests.support.simulated.closed_world import PASSWORD


class TlsWorld(SecuredAmqpWorld):
    protocol = "amqp-tls"

    def configured(self, number, config):
        return super().configured(number, replace(config, tls_cert_file="c", tls_key_file="k"))


def test_passwords_and_api_keys_are_checked_and_audited(start):
    world = start(TlsWorld)
    world.amqp("admin", PASSWORD)
    table = encode_field("F", {"LOGIN": "admin", "PASSWORD": PASSWORD})[4:]
    assert world.socket().log_in(mechanism="AMQPLAIN", response=table).name == "connection.tune"
    for user, secret in (("admin", "wrong"), ("guest", "guest"), ("admin", world.admin + "x")):
        assert world.socket().log_in(user, secret).reply_code == 403
    assert world.events("login_refused")
    posing = world.amqp("ann", world.admin)
    posing.send(message(user_id="ann"))
    assert posing.closing().startswith("channel 406")


def test_a_password_needs_tls_on_any_address_but_loopback(start):
    world = start(SecuredAmqpWorld, loopback_passwords=True)
    assert "needs TLS" in world.socket().log_in("admin", PASSWORD).reply_text


def test_only_guest_is_unchecked_where_logins_are_optional(start):
    world = start(TlsWorld, authentication="optional")
    world.amqp()
    assert world.socket().log_in("admin", "wrong").reply_code == 403


def test_a_user_needs_permissions_and_is_disconnected_when_removed(start):
    world = start(TlsWorld)
    world.user("ann")
    ann = world.amqp("ann", PASSWORD)
    refusal = ann.ask("queue.declare", queue="q", durable=True)
    assert (refusal.name, refusal.reply_code) == ("channel.close", 403)
    world.alter(remove=[User("ann", ())])
    assert ann.closing().startswith("connection 320")


def test_a_jwt_expires_unless_its_user_updates_it(start):
    async def verify(token, now_ms):
        user, seconds, *roles = token.split("-")[1:]
        if user == "down":
            raise KeysUnavailable("the provider is down")
        return JwtClaims(user, tuple(roles), now_ms + 1_000 * int(seconds), lambda: True)

    world, jwt = start(TlsWorld, verify_jwt=verify), ".".join(["eyJ" + "a" * 20] * 3)
    idle, updated, changed = (world.amqp("", f"{jwt}-ann-3") for _ in range(3))
    updated.ok("connection.update-secret", 0, new_secret=f"{jwt}-ann-99".encode())
    refusal = changed.ask("connection.update-secret", 0, new_secret=f"{jwt}-bob-99".encode())
    assert refusal.reply_code == 530
    demoted = world.amqp("", f"{jwt}-ann-99-admins")
    refusal = demoted.ask("connection.update-secret", 0, new_secret=f"{jwt}-ann-99".encode())
    assert "other roles" in refusal.reply_text
    assert idle.closing().startswith("connection 320")
    updated.ok("tx.select")
    assert world.socket().log_in("", f"{jwt}-down-9").reply_code == 320


def test_a_publisher_above_its_quota_is_blocked_but_not_taken_for_dead(start):
    world = start(TlsWorld)
    ann = world.amqp("", world.user("ann", "WRITE topic *"), heartbeat=1)
    world.alter(Quota("ann", 10_000))
    for size in (60_000, 1):
        ann.send(message(body=bytes(size)))
        world.run(0.1)
    assert "quota" in ann.next().reason
    assert ann.next().name == "connection.unblocked"


@pytest.mark.parametrize("is_guessing", [False, True])
def test_only_a_guessing_address_is_closed_while_it_waits_for_checks(
    start, monkeypatch, is_guessing
):
    async def run_slowly(_, work):
        await asyncio.sleep(1 if is_guessing else 20)
        return work()

    world = start(TlsWorld)
    monkeypatch.setattr(ComputeWorker, "run", run_slowly)
    monkeypatch.setattr("streamlog.protocols.connections.CONNECTIONS_BEFORE_LOGIN_MAX", 3)
    monkeypatch.setattr("streamlog.access.login.FAILURES_IN_A_ROW_MAX", 1)
    clients, response = [], f"\0admin\0{PASSWORD}{'x' * is_guessing}".encode()
    for _ in range(50):
        clients.append(client := world.socket())
        client.send(
            PROTOCOL_HEADER + method("connection.start-ok", 0, mechanism="PLAIN", response=response)
        )
        client.next()
    if is_guessing:
        assert "handshake.timeout.ms" in clients[-1].closing()
    else:
        assert {client.next().name for client in clients} == {"connection.tune"}
