"""The files that the settings of logins name, as people write them."""

from __future__ import annotations

import asyncio
import subprocess
import sys
from pathlib import Path
from typing import Any

import pytest

from streamlog.access.ports import AccessPorts
from streamlog.adapters.identity.access import open_access_ports
from streamlog.model.access.scram import MECHANISMS, derive_credential
from streamlog.model.errors import StreamlogError
from streamlog.model.settings.node import NodeConfig
from streamlog.node.process.life_cycle import NodeFatalError, serve_node


async def ports_of(**settings: Any) -> AccessPorts:
    async with open_access_ports(NodeConfig(**settings)) as ports:
        return ports


def private(folder: Path, content: bytes) -> str:
    (path := folder / "secret").touch(0o600)
    path.write_bytes(content)
    return str(path)


@pytest.mark.parametrize("text", [" pä ", " pä \n", "\ufeff pä \r\n"])
async def test_what_editors_add_is_no_part_of_the_password(tmp_path: Path, text: str) -> None:
    ports = await ports_of(admin_password_file=private(tmp_path, text.encode()))
    for mechanism, credential in zip(MECHANISMS, ports.admin_credentials, strict=True):
        assert credential == derive_credential(mechanism, " pä ", credential.salt)


@pytest.mark.parametrize("content", [b"", b"\r\n", b"MARKER\nMARKER\n", b"MARKER\xff"])
async def test_a_file_without_a_password_is_refused(tmp_path: Path, content: bytes) -> None:
    with pytest.raises(StreamlogError, match=r"admin\.password\.file") as refusal:
        await ports_of(admin_password_file=private(tmp_path, content))
    assert "MARKER" not in refusal.value.message.replace(str(tmp_path), "")


async def test_a_space_in_the_password_is_logged(tmp_path, caplog):
    ports = await ports_of(
        admin_password_file=private(tmp_path, "MARKER \r\n\r\n".encode("utf-16"))
    )
    credential = ports.admin_credentials[0]
    assert credential == derive_credential(credential.mechanism, "MARKER ", credential.salt)
    (record,) = [each for each in caplog.records if each.msg == "password_file_suspicious"]
    assert "has a space" in record.note
    assert "MARKER" not in record.note


async def test_unusable_files_are_named_with_their_setting(tmp_path: Path) -> None:
    with pytest.raises(StreamlogError, match=r"audit\.file.*Is a directory"):
        await ports_of(audit_file=str(tmp_path))
    with pytest.raises(StreamlogError, match=r"oidc\.ca\.file.*PEM"):
        await ports_of(
            oidc_issuer="https://127.0.0.1",
            oidc_audience="a",
            oidc_ca_file=private(tmp_path, b"no"),
        )


async def test_an_audit_file_in_the_data_directory_is_refused(tmp_path: Path) -> None:
    config = NodeConfig(audit_file=str(tmp_path / "audit"))
    with pytest.raises(NodeFatalError, match=r"audit\.file.*outside"):
        await serve_node(config, tmp_path, asyncio.Event())
    assert not (tmp_path / "audit").exists()


@pytest.mark.long
def test_an_open_node_imports_no_cryptography() -> None:
    program = "import sys, streamlog.node.process.life_cycle, streamlog.adapters.identity.access; print(*sys.modules)"
    modules = subprocess.check_output([sys.executable, "-c", program], text=True).split()
    assert not {"jwt", "cryptography"} & set(modules)
