"""An object store in a bucket of Amazon S3, or of a server that is compatible with it."""

from __future__ import annotations

import atexit
import re
import sys
import threading
import time
from collections.abc import Iterator, Mapping
from contextlib import contextmanager, suppress
from datetime import timedelta
from typing import Any, Final

import obstore.store
from obstore.exceptions import AlreadyExistsError, BaseError

from streamlog.model.object_store import ObjectExists, ObjectMissing, StoredObject, StoreFailed
from streamlog.model.redaction import redact_urls

RETRIES: Final = 5
EXIT_WAIT_S: Final = 30.0
REQUEST_TIMEOUT: Final = timedelta(minutes=2)
INSTANCE_ROLE: Final = "STREAMLOG_S3_INSTANCE_ROLE"
"""Without credentials, obstore asks EC2's metadata service. Elsewhere that only ends in a confusing
timeout, so this variable must allow it."""

_LOCATION: Final = re.compile(r"s3://([\w.-]+)((?:/[\w=+-][\w.=+-]*)*)/?", re.ASCII)
_OPTIONS: Final = {
    "AWS_ACCESS_KEY_ID": "access_key_id",
    "AWS_SECRET_ACCESS_KEY": "secret_access_key",
    "AWS_SESSION_TOKEN": "session_token",
    "AWS_REGION": "region",
    "AWS_ENDPOINT_URL": "endpoint",
}
_CREDENTIALS: Final = (
    ("AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY"),
    ("AWS_WEB_IDENTITY_TOKEN_FILE", "AWS_ROLE_ARN"),
    ("AWS_CONTAINER_CREDENTIALS_FULL_URI", "AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE"),
    ("AWS_CONTAINER_CREDENTIALS_RELATIVE_URI",),
)
_ADVICE: Final = {
    "InvalidAccessKeyId": "; check AWS_ACCESS_KEY_ID",
    "SignatureDoesNotMatch": "; check AWS_SECRET_ACCESS_KEY",
    "NoSuchBucket": "; create the bucket first",
}


class S3Store:
    """Implements `ObjectStore` with obstore, which retries a request for a few seconds."""

    def __init__(self, location: str, environment: Mapping[str, str]) -> None:
        """Raise ValueError if the location or the AWS_* variables are not valid."""
        if (found := _LOCATION.fullmatch(location)) is None:
            raise ValueError(
                f"the location {redact_urls(location)!r} is not valid; write s3://BUCKET/PREFIX with"
                " letters, digits, '.', '-' and '_', and give a server's address in AWS_ENDPOINT_URL"
            )
        self.location = location.removesuffix("/")
        options = _options(environment)
        self._server = options.get("endpoint", "Amazon S3")
        try:
            self._store = obstore.store.S3Store(
                found[1],
                prefix=found[2][1:] or None,
                config=options,
                client_options={
                    "allow_http": self._server.startswith("http://"),
                    "timeout": REQUEST_TIMEOUT,
                },
                retry_config={"max_retries": RETRIES},
            )
        except BaseError as error:
            raise ValueError(f"cannot use {location}: {str(error).splitlines()[0]}") from None

    async def put(self, name: str, content: bytes, *, exclusive: bool = False) -> None:
        with self._explaining("write", name):
            mode: Any = "create" if exclusive else "overwrite"
            await self._store.put_async(name, content, mode=mode, use_multipart=False)

    async def get(self, name: str, start: int = 0, length: int | None = None) -> bytes:
        with self._explaining("read", name):
            if length:
                return bytes(await self._store.get_range_async(name, start=start, length=length))
            whole = await (await self._store.get_async(name)).bytes_async()
            return bytes(whole)[start:][:length]

    async def delete(self, name: str) -> None:
        with suppress(ObjectMissing), self._explaining("delete", name):
            await self._store.delete_async(name)

    async def objects(self, folder: str) -> list[StoredObject]:
        found: list[StoredObject] = []
        with self._explaining("list", folder):
            async for page in self._store.list(folder, chunk_size=1_000):
                for each in page:
                    modified_at_ms = int(each["last_modified"].timestamp() * 1_000)
                    found.append(StoredObject(each["path"], each["size"], modified_at_ms))
        return sorted(found)

    @contextmanager
    def _explaining(self, verb: str, name: str) -> Iterator[None]:
        """Replace obstore's errors, which have dozens of lines, by the server's own explanation."""
        try:
            yield
        except (BaseError, OSError) as error:
            kind, code = StoreFailed, ""
            if answer := re.search(r"<Code>(.*?)</Code>\s*<Message>(.*?)\.?</Message>", str(error)):
                code = answer[1]
                why = f"{answer[2]} ({code}){_ADVICE.get(code, '')}"
            elif causes := re.findall(r'message: "(.*)"|(TimedOut|InvalidCertificate)', str(error)):
                why = f"{self._server} cannot be reached ({''.join(causes[-1])})"
            else:
                why = str(error).partition("\n")[0][:500]
            if isinstance(error, AlreadyExistsError):
                kind = ObjectExists
            elif isinstance(error, FileNotFoundError) and code != "NoSuchBucket":
                kind = ObjectMissing
            raise kind(redact_urls(f"cannot {verb} {name} in {self.location}: {why}")) from None


@atexit.register
def _wait_for_library_threads() -> None:
    """Delay the interpreter's shutdown while one of obstore's threads is running Python code.

    Such a thread delivers a result by waking the event loop, so the program can finish before the
    thread has returned. Python would then end the thread by force, which aborts the whole process.
    """
    deadline_s = time.monotonic() + EXIT_WAIT_S
    while time.monotonic() < deadline_s:
        running = sys._current_frames().keys()  # noqa: SLF001 - this function is documented
        if running <= {each.ident for each in threading.enumerate()}:
            return
        time.sleep(0.001)


def _options(environment: Mapping[str, str]) -> Any:
    """Return obstore's configuration. It reads the variables of roles from the process itself."""
    has_credentials = any(all(map(environment.get, names)) for names in _CREDENTIALS)
    if not has_credentials and environment.get(INSTANCE_ROLE) != "true":
        raise ValueError(
            "there are no credentials for S3; set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or set"
            f" {INSTANCE_ROLE}=true to use the role of an EC2 instance"
        )
    options = {}
    for variable, key in _OPTIONS.items():
        if value := environment.get(variable, "").strip():
            if not (value.isascii() and value.isprintable()):
                raise ValueError(f"{variable} must consist of printable ASCII characters")
            options[key] = value
    endpoint = options.get("endpoint")
    if endpoint and not re.fullmatch(
        r"https?://([\w.-]+|\[[\w:]+\])(:\d{1,5})?(/[\w./-]*)?", endpoint
    ):
        raise ValueError(
            f"AWS_ENDPOINT_URL is {redact_urls(endpoint)!r}; write it as https://HOST:PORT"
        )
    return options
