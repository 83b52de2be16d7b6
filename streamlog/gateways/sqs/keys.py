"""Who may call: the API keys of a file, each with a client of its own."""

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
from streamlog.client.connections.credential_files import LOOK_MS, read_secret
from streamlog.gateways.sqs.errors import AwsError
from streamlog.gateways.sqs.resources import SQS
from streamlog.gateways.sqs.store import Store
from streamlog.model.access.entries import API_KEY

_KEY: Final = re.compile(f"{API_KEY}([0-9a-f]{{16}})_[0-9a-f]+")


def read_keys(path: Path) -> dict[str, str]:
    """API keys by their ids. Raises ValueError, which shows nothing of the file."""
    keys = {}
    for number, line in enumerate(read_secret("the keys file", path).splitlines(), 1):
        if found := _KEY.fullmatch(text := line.partition("#")[0].strip()):
            keys[found[1]] = text
        elif text:
            raise ValueError(
                f"line {number} of {path} is not one API key of the form {API_KEY}ID_SECRET"
            )
    return keys


class Keys:
    """Of a file; without one, everybody calls with the gateway's own login. Raises ValueError."""

    def __init__(self, path: Path | None, connect: Callable[[str | None], Client]) -> None:
        self._path, self._connect = path, connect
        self._secrets = read_keys(path) if path else {}
        self._stores: dict[str | None, Store] = {}
        self._identifying = asyncio.Lock()
        self.version = 0
        """Rises whenever the result of `logins` may have gained a key."""

    @property
    def are_checked(self) -> bool:
        """Signatures are."""
        return self._path is not None

    def secret(self, key_id: str) -> str:
        """Raises AwsError."""
        if key_id not in self._secrets:
            why = "The gateway's keys file has no such key. The access key id is the ID of slk_ID_SECRET."
            raise AwsError("InvalidClientTokenId", why)
        return self._secrets[key_id]

    def store(self, key_id: str) -> Store:
        """Of a caller whose signature was right. Raises AwsError."""
        secret = self.secret(key_id) if self.are_checked else None
        if secret not in self._stores:
            self._stores[secret] = Store(partial(self._connect, secret), secret)
            self.version += 1
        return self._stores[secret]

    async def logins(self) -> list[Store]:
        """Return the stores of all keys that the cluster accepts, in the order of the file."""
        stores = [self.store(each) for each in (self._secrets if self.are_checked else [""])]
        for store in stores:
            if store.user is None and time.monotonic() >= store.refused_until_s:
                async with self._identifying:
                    with suppress(ClientError):
                        if time.monotonic() >= store.refused_until_s:
                            await store.identify()
                            self.version += 1
        return [each for each in stores if each.user is not None]

    async def logins_of(self, owner: str) -> list[Store]:
        """Return the stores that act for a principal.

        A gateway without keys has one login for all callers, which also acts where there is no owner.
        """
        logins = await self.logins()
        return [each for each in logins if each.user == owner or not (owner or self.are_checked)]

    async def try_cluster(self) -> None:
        """Raises what would refuse every caller: ClientError, ValueError."""
        if not self.are_checked:
            await self.store("").names(SQS)
        elif not self._secrets:
            raise ValueError(f"{self._path} has no key; make one with 'streamlog key create'")
        else:
            with suppress(AuthenticationFailed):  # Other keys may be good.
                await self.store(next(iter(self._secrets))).names(SQS)

    async def follow(self) -> None:
        """Take over changes of the file until cancelled. While it is unfit, the last keys hold."""
        told = ""
        while self._path:
            await asyncio.sleep(LOOK_MS / 1_000)
            try:
                self._secrets, told = await asyncio.to_thread(read_keys, self._path), ""
            except ValueError as error:
                if told != str(error):
                    print(f"warning: {error}; the keys stay as they were", file=sys.stderr)
                told = str(error)
            for secret in self._stores.keys() - self._secrets.values():
                await self._stores.pop(secret).close()

    async def aclose(self) -> None:
        """End all connections."""
        while self._stores:
            await self._stores.popitem()[1].close()
