"""Sessions and tokens come and go without the application's notice; what is refused is told at once."""

from __future__ import annotations

import asyncio
import itertools
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

from streamlog.client import ApiKey, AuthenticationFailed, Client, ClientError, RoleMember, Security
from streamlog.client.connections import credentials
from streamlog.model.access import scram
from streamlog.model.access.entries import User
from tests.support.simulated.client_world import ALICE, PASSWORD, SESSION_S, ClientWorld, simulated

ALL_RIGHTS = RoleMember("admin", "alice")


async def flow(client: Client, seconds: int) -> None:
    """A record a second reaches a member of a group, once, and is committed."""
    async with (
        client.producer() as producer,
        client.consumer(group="g", topics=["orders"]) as member,
    ):
        await member.getone()
        for number in range(seconds):
            await producer.send("orders", b"%d" % number)
            assert (record := await member.getone()) is not None
            assert record.value == b"%d" % number
            await member.commit()
            await asyncio.sleep(1)


@pytest.mark.long
@pytest.mark.parametrize("mechanism", scram.MECHANISMS)
@simulated
async def test_callers_share_a_login_that_is_renewed_early(
    world: ClientWorld, mechanism: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The password is hashed once for all of them."""
    hashed = []

    def counted(*arguments):
        hashed.append(arguments)
        return scram.salted_password(*arguments)

    monkeypatch.setattr(credentials, "salted_password", counted)
    client = world.client(replace(ALICE, mechanism=mechanism))
    for logins in (1, 2):
        told = await asyncio.gather(*(client.admin().who_am_i() for _ in range(20)))
        assert {(each.principal, each.mechanism) for each in told} == {("User:alice", mechanism)}
        assert (world.calls["Login"], len(hashed)) == (logins, 1)
        await asyncio.sleep(0.85 * SESSION_S)


@simulated
async def test_a_caller_that_gives_up_leaves_the_login_to_the_others(world: ClientWorld) -> None:
    client = world.client()
    first, second = (asyncio.ensure_future(client.admin().who_am_i()) for _ in range(2))
    while not world.calls["Login"]:
        await asyncio.sleep(0)
    first.cancel()
    await second
    assert world.calls["Login"] == 1


def test_a_restart_of_the_node_goes_unnoticed(world: ClientWorld) -> None:
    world.complete(world.grant(ALL_RIGHTS))
    idle = world.client().admin()
    world.complete(idle.who_am_i())
    flowing = world.loop.create_task(flow(world.client(), 12))
    world.run(6.5)
    world.cluster.kill(world.node(1), power_cut=False)
    world.cluster.start(world.node(1))
    world.scheduler.complete(flowing, 120)
    world.complete(idle.describe_node(world.address))  # which has no second try of its own


@pytest.mark.parametrize(
    "wrong",
    [replace(ALICE, password="wrong"), replace(ALICE, user="nobody"), Security(token="wrong")],
)
@simulated
async def test_wrong_credentials_are_told_at_once_and_not_tried_on(
    world: ClientWorld, wrong: Security
) -> None:
    with pytest.raises(AuthenticationFailed) as caught:
        await asyncio.wait_for(world.client(wrong).producer().send("orders", b""), 1)
    assert not caught.value.retriable
    assert not caught.value.indefinite
    await asyncio.sleep(100)
    assert world.calls.total() <= 4


@simulated
async def test_spaces_in_a_password_file_count_and_a_failed_login_says_so(
    world: ClientWorld, tmp_path: Path
) -> None:
    (file := tmp_path / "password").touch(0o600)
    file.write_text(f"{PASSWORD} \r\n")
    security = Security(user="alice", password_file=file)
    with pytest.raises(AuthenticationFailed, match="has a space or tab at the start or end"):
        await world.client(security).admin().who_am_i()
    await world.admin.set_password("alice", f"{PASSWORD} ")
    await asyncio.sleep(60)
    assert (await world.client(security).admin().who_am_i()).principal == "User:alice"


@simulated
async def test_a_node_must_prove_that_it_has_the_credential(world: ClientWorld) -> None:
    credential = replace(
        scram.derive_credential(scram.SHA_256, PASSWORD, bytes(32)), server_key=bytes(32)
    )
    await world.admin.alter_access(put=[User("alice", (credential,))], replace_users=True)
    with pytest.raises(AuthenticationFailed, match="did not prove"):
        await world.client().admin().who_am_i()
    assert world.calls == {"Login": 1}


@pytest.mark.parametrize("kind", ["password", "token"])
@simulated
async def test_a_secret_is_rotated_under_running_clients(
    world: ClientWorld, kind: str, tmp_path: Path
) -> None:
    """Its file is empty for a while, and is then written as on Windows."""
    await world.grant(ALL_RIGHTS)
    old, new = [await world.admin.create_api_key("alice") for _ in range(2)]
    file = tmp_path / "secret"
    file.touch(0o600)
    file.write_text(old.token if kind == "token" else PASSWORD)
    given = {"token_file": file} if kind == "token" else {"user": "alice", "password_file": file}
    client = world.client(Security(**given))
    flowing = asyncio.ensure_future(flow(client, 10))
    file.write_text("")
    await asyncio.sleep(6)
    file.write_text(f"\ufeff{new.token}\r\n")
    await world.admin.set_password("alice", new.token)
    await world.revoke(ApiKey(old.key_id))
    await flowing


@pytest.mark.long
@pytest.mark.parametrize("is_async", [False, True])
@simulated
async def test_a_function_is_asked_when_its_token_expires(
    world: ClientWorld, is_async: bool
) -> None:
    """Its provider is down for a moment then."""
    numbers = itertools.count()

    def plain() -> str:
        if (number := next(numbers)) in (1, 2):
            raise OSError("the provider is down")
        return f"jwt-{number}"

    async def slow() -> str:
        await asyncio.sleep(0.5)
        return plain()

    await flow(world.client(Security(token=slow if is_async else plain)), 25)
    assert next(numbers) == 4


@simulated
async def test_an_expired_token_without_a_successor_ends_the_work(world: ClientWorld) -> None:
    with pytest.raises(AuthenticationFailed, match="has expired"):
        await asyncio.wait_for(flow(world.client(Security(token="jwt-1")), 30), 24)


@pytest.mark.parametrize(
    ("function", "words"),
    [
        (lambda: {"": ""}["MARKER"], "AUTHENTICATION_FAILED.*raised KeyError"),
        (lambda: {"access_token": "MARKER"}, "AUTHENTICATION_FAILED.*of type dict"),
        (lambda: "Bearer MARKER", "AUTHENTICATION_FAILED.*without 'Bearer'"),
        (lambda: asyncio.sleep(1_000), "token function"),
    ],
)
@simulated
async def test_a_function_that_gives_no_token_is_named(
    world: ClientWorld, function: Any, words: str
) -> None:
    with pytest.raises(ClientError, match=words) as caught:
        await world.client(Security(token=function)).admin().who_am_i()
    assert "MARKER" not in str(caught.value)
    assert not world.calls
