"""Reads the API keys that may call the gateway from a file, and keeps one client per key."""

from __future__ import annotations

import asyncio
import re
import sys
import time
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import Final

from streamlog.client import AuthenticationFailed, Client, ClientError
from streamlog.client.connections.credential_files import REREAD_INTERVAL_MS, read_secrets_file
from streamlog.gateways.sqs.errors import AwsError
from streamlog.gateways.sqs.resources import SQS
from streamlog.gateways.sqs.store import ResourceStore
from streamlog.model.access.entries import API_KEY_PREFIX

_API_KEY_PATTERN: Final = re.compile(f"{API_KEY_PREFIX}([0-9a-f]{{16}})_[0-9a-f]+")


def read_keys(path: Path) -> dict[str, str]:
    """Return the file's API keys by id. Raises ValueError, whose text never quotes the file."""
    keys = {}
    for line_number, line in enumerate(read_secrets_file("the keys file", path).splitlines(), 1):
        if match := _API_KEY_PATTERN.fullmatch(text := line.partition("#")[0].strip()):
            keys[match[1]] = text
        elif text:
            raise ValueError(
                f"line {line_number} of {path} is not one API key of the form {API_KEY_PREFIX}ID_SECRET"
            )
    return keys


class GatewayKeys:
    """The API keys that may call the gateway, read from a file, with a cluster client for each key.

    Without a file, every caller uses the gateway's own login. An invalid file raises ValueError.
    """

    def __init__(self, path: Path | None, connect: Callable[[str | None], Client]) -> None:
        self._path = path
        self._connect = connect
        self._secrets_by_key_id = read_keys(path) if path else {}
        self._stores_by_secret: dict[str | None, ResourceStore] = {}
        self._identify_lock = asyncio.Lock()
        self.version = 0
        """A counter that rises whenever the gateway may have gained an API key that the cluster accepts."""

    @property
    def verifies_signatures(self) -> bool:
        """Whether the gateway has a keys file, and therefore verifies signatures."""
        return self._path is not None

    def secret_of(self, key_id: str) -> str:
        """Return the API key with this id. Raises AwsError if the file has no such key."""
        if key_id not in self._secrets_by_key_id:
            error_message = "The gateway's keys file has no such key. The access key id is the ID of slk_ID_SECRET."
            raise AwsError("InvalidClientTokenId", error_message)
        return self._secrets_by_key_id[key_id]

    def store_for(self, key_id: str) -> ResourceStore:
        """Return the `ResourceStore` that accesses the cluster with this API key.

        Use it for a caller only once the request's signature is verified. Raises AwsError if the file
        has no such key.
        """
        secret = self.secret_of(key_id) if self.verifies_signatures else None
        if secret not in self._stores_by_secret:
            self._stores_by_secret[secret] = ResourceStore(partial(self._connect, secret), secret)
            self.version += 1
        return self._stores_by_secret[secret]

    async def accepted_stores(self) -> list[ResourceStore]:
        """Return a `ResourceStore` for each API key that the cluster accepts, in the file's order."""
        stores = [
            self.store_for(key_id)
            for key_id in (self._secrets_by_key_id if self.verifies_signatures else [""])
        ]
        for store in stores:
            if store.user is None and time.monotonic() >= store.login_retry_at_s:
                async with self._identify_lock:
                    with suppress(ClientError):
                        if time.monotonic() >= store.login_retry_at_s:
                            await store.identify_user()
                            self.version += 1
        return [store for store in stores if store.user is not None]

    async def stores_of_owner(self, owner: str) -> list[ResourceStore]:
        """Return a `ResourceStore` for each valid API key of the principal `owner`.

        A gateway without keys has one login for all callers, which is also returned for an empty `owner`.
        """
        stores = await self.accepted_stores()
        return [
            store
            for store in stores
            if store.user == owner or not (owner or self.verifies_signatures)
        ]

    async def check_cluster_access(self) -> None:
        """Check that the gateway has keys and can reach the cluster. Raises ClientError or ValueError.

        A single refused key is not an error, because other keys may be valid.
        """
        if not self.verifies_signatures:
            await self.store_for("").list_names(SQS)
        elif not self._secrets_by_key_id:
            raise ValueError(f"{self._path} has no key; make one with 'streamlog key create'")
        else:
            with suppress(AuthenticationFailed):  # Other keys may be good.
                await self.store_for(next(iter(self._secrets_by_key_id))).list_names(SQS)

    async def reload_forever(self) -> None:
        """Reload the file periodically until cancelled. While it is invalid, keep the previous
        keys.
        """
        last_error = ""
        while self._path:
            await asyncio.sleep(REREAD_INTERVAL_MS / 1_000)
            try:
                self._secrets_by_key_id = await asyncio.to_thread(read_keys, self._path)
                last_error = ""
            except ValueError as error:
                if last_error != str(error):
                    print(f"warning: {error}; the keys stay as they were", file=sys.stderr)
                last_error = str(error)
            for secret in self._stores_by_secret.keys() - self._secrets_by_key_id.values():
                await self._stores_by_secret.pop(secret).close()

    async def aclose(self) -> None:
        """Close all connections."""
        while self._stores_by_secret:
            await self._stores_by_secret.popitem()[1].close()
