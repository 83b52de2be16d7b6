"""Backups and tiered topics work with S3 servers that lack a feature, or that demand one."""

import asyncio

import pytest

from streamlog.adapters.object_stores import s3
from streamlog.adapters.object_stores.location import open_store
from streamlog.adapters.object_stores.s3 import S3Store
from streamlog.client.sync import Client
from streamlog.model.object_store import StoreFailed
from tests.support.fakes.s3_stand_in import NO_CHECKSUMS, NO_CONDITIONS, OBJECT_LOCK, s3_stand_in
from tests.support.patience import PATIENT
from tests.support.processes.cli_shell import Shell
from tests.support.processes.openssl_certificates import certify

KEYS = {"AWS_ACCESS_KEY_ID": "a", "AWS_SECRET_ACCESS_KEY": "b"}


@pytest.mark.parametrize("trait", [OBJECT_LOCK, NO_CHECKSUMS], ids=["locked", "old"])
async def test_objects_are_written_and_deleted(trait):
    """This is all that tiered storage needs."""
    with s3_stand_in(trait) as server:
        store = open_store("s3://bucket", server.environment)
        await asyncio.gather(store.put("a", b"1"), store.put("b", b"2"))
        await store.delete("a")
        assert server.objects == {"b": b"2"}


def test_backups_need_no_conditional_writes_and_outlast_a_busy_server(bootstrap, tmp_path):
    with s3_stand_in(NO_CONDITIONS, OBJECT_LOCK) as server:
        shell = Shell(bootstrap, tmp_path)
        shell.environment |= server.environment
        with Client(bootstrap, policy=PATIENT) as client:
            client.admin().create_topic("saved-in-s3")
            client.producer().send("saved-in-s3", b"kept")
            server.busy_for = s3.RETRIES + 2
            done = shell.run("backup", "create", "s3://bucket")
            assert done.returncode == 0, done.stderr
            assert "SlowDown" in done.stderr
            assert "only the lock" in done.stderr
            shell.ok("backup", "create", "s3://bucket")
            shell.ok("backup", "restore", "s3://bucket", "--topic=saved-in-s3", "--as=back-from-s3")
            assert [each.value for each in client.read("back-from-s3")] == [b"kept"]
        assert {name.partition("/")[0] for name in server.objects} == {"backups", "data"}


async def test_a_private_ca_is_named_in_the_variable_of_the_aws_tools(tmp_path, monkeypatch):
    monkeypatch.setattr(s3, "RETRIES", 0)
    other, ca = certify(tmp_path / "other"), certify(tmp_path / "ca")
    bundle = tmp_path / "bundle.pem"
    bundle.write_text("".join(each.with_suffix(".crt").read_text() for each in (other, ca)))
    with s3_stand_in(certificate=certify(tmp_path / "server", ca=ca)) as server:
        with pytest.raises(StoreFailed, match=r"InvalidCertificate.*AWS_CA_BUNDLE") as raised:
            await open_store("s3://bucket", server.environment).put("a", b"1")
        assert raised.type is StoreFailed
        trusting = server.environment | {"AWS_CA_BUNDLE": str(bundle)}
        await open_store("s3://bucket", trusting).put("a", b"1")
        for wrong in (tmp_path / "missing", ca.with_suffix(".key")):
            with pytest.raises(ValueError, match=f"AWS_CA_BUNDLE.*{wrong}"):
                open_store("s3://bucket", server.environment | {"AWS_CA_BUNDLE": str(wrong)})


@pytest.mark.parametrize("variable", ["AWS_ENDPOINT_URL_S3", "AWS_ENDPOINT"])
async def test_each_variable_for_the_address_leads_to_the_server(variable):
    with s3_stand_in() as server:
        store = S3Store("s3://bucket", KEYS | {variable: server.environment["AWS_ENDPOINT_URL"]})
        assert store._store.config["endpoint"] == server.environment["AWS_ENDPOINT_URL"]
        await store.put("a", b"1")


@pytest.mark.parametrize(
    ("environment", "cause"),
    [
        (dict.fromkeys(KEYS, " "), "no credentials"),
        (KEYS | {"AWS_ENDPOINT_URL": ""}, "AWS_ENDPOINT_URL is ''"),
    ],
)
def test_an_empty_variable_leads_neither_to_amazon_nor_to_a_metadata_service(environment, cause):
    with pytest.raises(ValueError, match=cause):
        open_store("s3://bucket", environment)


def test_the_library_gets_the_role_that_was_checked():
    """Without credentials in its configuration, it would ask the metadata service."""
    role = {"AWS_WEB_IDENTITY_TOKEN_FILE": "/token", "AWS_ROLE_ARN": "arn:aws:iam::1:role/a"}
    config = S3Store("s3://bucket", role)._store.config
    assert (config["web_identity_token_file"], config["role_arn"]) == tuple(role.values())
    assert config["checksum_algorithm"].upper() == "SHA256"
