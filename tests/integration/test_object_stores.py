"""A folder and a real S3 server behave alike, and their failures name the cause."""

import errno
import os

import pytest

from streamlog.adapters.object_stores import s3
from streamlog.adapters.object_stores.location import open_store
from streamlog.model.object_store import ObjectExists, ObjectMissing, StoreFailed, StoreUnavailable
from tests.support.s3_server import PASSWORD, S3Server


@pytest.fixture(scope="module")
def server(tmp_path_factory):
    with S3Server(tmp_path_factory.mktemp("s3")) as running:
        yield running


@pytest.mark.parametrize("location", ["s3://bucket/a/b/", "{}/new/folder"])
async def test_both_stores_follow_the_interface(server, tmp_path, location):
    store = open_store(location.format(tmp_path), server.environment)
    assert await store.list_objects("data") == []
    for name in ("data/2", "data/deep/1", "database/3"):
        await store.put(name, b"old", exclusive=True)
    await store.put("data/2", b"0123456789")
    with pytest.raises(ObjectExists):
        await store.put("data/2", b"lost", exclusive=True)
    parts = [await store.get("data/2", *part) for part in [(), (2, 3), (8, 5)]]
    assert parts == [b"0123456789", b"234", b"89"]
    assert [each[:2] for each in await store.list_objects("data")] == [
        ("data/2", 10),
        ("data/deep/1", 3),
    ]
    for _ in range(2):
        await store.delete("data/2")
    with pytest.raises(ObjectMissing, match="data/2"):
        await store.get("data/2")


@pytest.mark.parametrize(
    ("location", "changes", "cause"),
    [
        ("s3://bucket", {"AWS_ACCESS_KEY_ID": "nobody"}, "check AWS_ACCESS_KEY_ID"),
        ("s3://bucket", {"AWS_SECRET_ACCESS_KEY": PASSWORD + "!"}, "check AWS_SECRET_ACCESS_KEY"),
        ("s3://misspelt", {}, "create the bucket first"),
    ],
)
async def test_a_refusal_of_the_server_is_one_line_with_its_cause(server, location, changes, cause):
    store = open_store(location, server.environment | changes)
    for request in (store.list_objects("data"), store.put("a", b"a"), store.get("a")):
        with pytest.raises(StoreFailed, match=f"^[^\n]*{cause}$") as raised:
            await request
        assert raised.type is StoreFailed
        assert PASSWORD not in str(raised.value)


async def test_a_server_that_has_stopped_is_named(tmp_path, monkeypatch):
    monkeypatch.setattr(s3, "RETRIES", 0)
    with S3Server(tmp_path) as server:
        store = open_store("s3://bucket", server.environment)
        await (used := open_store("s3://bucket", server.environment)).put("a", b"")
    refused = f"{server.address} cannot be reached .Connection refused"
    with pytest.raises(StoreFailed, match=refused) as raised:
        await store.get("a")
    assert raised.type is StoreFailed, "a server that has never answered is not waited for"
    with pytest.raises(StoreUnavailable):
        await used.get("a")


@pytest.mark.parametrize(
    ("location", "changes", "cause"),
    [
        *[(each, {}, "not supported") for each in ("", "gs://b", "s3:/b", "s3//b", "S3://b")],
        *[(each, {}, "not valid") for each in ("s3://", "s3://host:9000/b", "s3://b/../c")],
        ("s3://b", {"AWS_SECRET_ACCESS_KEY": ""}, "no credentials"),
        ("s3://b", {"AWS_ENDPOINT_URL": "localhost:9000"}, "https://HOST:PORT"),
    ],
)
def test_a_wrong_location_is_refused_without_a_request(location, changes, cause):
    with pytest.raises(ValueError, match=cause):
        open_store(location, {"AWS_ACCESS_KEY_ID": "a", "AWS_SECRET_ACCESS_KEY": "b", **changes})


async def test_a_full_folder_keeps_its_old_object_and_no_fragment(tmp_path, monkeypatch):
    def full(_):
        raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))

    store = open_store(str(tmp_path), {})
    await store.put("data/a", b"old")
    monkeypatch.setattr(os, "fsync", full)
    with pytest.raises(StoreFailed, match="No space left"):
        await store.put("data/a", b"newer")
    assert [each[:2] for each in await store.list_objects("data")] == [("data/a", 3)]
    assert (tmp_path / "data/a").stat().st_mode & 0o077 == 0
