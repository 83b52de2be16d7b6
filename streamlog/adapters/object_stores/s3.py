"""An object store in a bucket of Amazon S3, or of a server that is compatible with it."""

from __future__ import annotations

import asyncio
import atexit
import re
import sys
import threading
import time
from collections.abc import Iterator, Mapping
from contextlib import contextmanager, suppress
from datetime import timedelta
from functools import partial
from typing import Any, Final

import obstore.store
from obstore.exceptions import AlreadyExistsError, BaseError

from streamlog.adapters.object_stores.s3_variables import (
    CA_BUNDLE_VARIABLE,
    s3_config_from_environment,
    trusted_certificates,
)
from streamlog.model.object_store import (
    ExclusiveWriteUnsupported,
    ObjectExists,
    ObjectMissing,
    StoredObject,
    StoreFailed,
    StoreUnavailable,
)
from streamlog.model.redaction import redact_urls

RETRIES: Final = 5
THREAD_WAIT_AT_EXIT_S: Final = 30.0
REQUEST_TIMEOUT: Final = timedelta(minutes=2)

_LOCATION_PATTERN: Final = re.compile(r"s3://([\w.-]+)((?:/[\w=+-][\w.=+-]*)*)/?", re.ASCII)
_CHECKSUM_CONFIG: Final = {"checksum_algorithm": "sha256"}
_TRANSIENT_STATUSES: Final = ("408", "429", "500", "502", "503", "504")
_ADVICE_BY_ERROR_CODE: Final = {
    "InvalidAccessKeyId": "; check AWS_ACCESS_KEY_ID",
    "SignatureDoesNotMatch": "; check AWS_SECRET_ACCESS_KEY",
    "NoSuchBucket": "; create the bucket first",
    "InvalidCertificate": f"; if its CA is a private one, set {CA_BUNDLE_VARIABLE} to that CA's certificate",
}


class _ChecksumRequired(StoreFailed):
    """The bucket accepts only writes that have a checksum header."""


class S3Store:
    """Implements `ObjectStore` for an S3 bucket, with the library obstore.

    obstore retries a failed request for about a second. S3-compatible servers differ, so this class uses
    as few features as it can. For example, it deletes objects one by one. A bucket with Object Lock needs
    a checksum header in each write, but some servers refuse that header. So a server other than Amazon's
    gets the header only after it has rejected a write for lacking it.
    """

    def __init__(self, location: str, environment: Mapping[str, str]) -> None:
        """Configure the S3 client for `s3://BUCKET/PREFIX`, with the AWS_* variables in `environment`.

        Raises ValueError if the location or those variables are not valid.
        """
        if (location_match := _LOCATION_PATTERN.fullmatch(location)) is None:
            raise ValueError(
                f"the location {redact_urls(location)!r} is not valid; write s3://BUCKET/PREFIX with"
                " letters, digits, '.', '-' and '_', and give a server's address in AWS_ENDPOINT_URL"
            )
        self.location = location.removesuffix("/")
        config: Any = {**s3_config_from_environment(environment), "disable_bulk_delete": True}
        self._server_name = config.get("endpoint", "Amazon S3")
        client_options: Any = {
            "allow_http": self._server_name.startswith("http://"),
            "timeout": REQUEST_TIMEOUT,
        }
        if certificates := trusted_certificates(environment):
            client_options["root_certificate"] = certificates
        self._create_s3_client = partial(
            obstore.store.S3Store,
            location_match[1],
            prefix=location_match[2][1:] or None,
            client_options=client_options,
            retry_config={"max_retries": RETRIES},
        )
        self._config_with_checksum: Any = _CHECKSUM_CONFIG | config
        try:
            self._store = self._create_s3_client(
                config=config if "endpoint" in config else self._config_with_checksum
            )
        except BaseError as error:
            raise ValueError(f"cannot use {location}: {str(error).splitlines()[0]}") from None
        self._has_ever_succeeded = False
        """Whether any request has succeeded.

        Until then, an unreachable server may be a mistyped address, so the error counts as permanent.
        """
        self._lacks_conditional_writes = False

    async def put(self, name: str, content: bytes, *, exclusive: bool = False) -> None:
        attempted_s3_client = self._store
        try:
            await self._put_once(name, content, exclusive=exclusive)
        except _ChecksumRequired:
            if self._store is attempted_s3_client:
                if "checksum_algorithm" in attempted_s3_client.config:
                    raise
                # This loads the system's certificates, which takes too long for the event loop.
                self._store = await asyncio.to_thread(
                    self._create_s3_client, config=self._config_with_checksum
                )
            await self._put_once(name, content, exclusive=exclusive)

    async def _put_once(self, name: str, content: bytes, *, exclusive: bool) -> None:
        if exclusive and self._lacks_conditional_writes:
            raise ExclusiveWriteUnsupported(f"{self._server_name} has no conditional writes")
        with self._translating_errors("write", name, exclusive=exclusive):
            mode: Any = "create" if exclusive else "overwrite"
            await self._store.put_async(name, content, mode=mode, use_multipart=False)

    async def get(self, name: str, start: int = 0, length: int | None = None) -> bytes:
        with self._translating_errors("read", name):
            if length:
                return bytes(await self._store.get_range_async(name, start=start, length=length))
            object_content = await (await self._store.get_async(name)).bytes_async()
            return bytes(object_content)[start:][:length]

    async def delete(self, name: str) -> None:
        with suppress(ObjectMissing), self._translating_errors("delete", name):
            await self._store.delete_async(name)

    async def list_objects(self, folder: str) -> list[StoredObject]:
        stored_objects: list[StoredObject] = []
        with self._translating_errors("list", folder):
            async for page in self._store.list(folder, chunk_size=1_000):
                for object_metadata in page:
                    modified_at_ms = int(object_metadata["last_modified"].timestamp() * 1_000)
                    stored_objects.append(
                        StoredObject(
                            object_metadata["path"], object_metadata["size"], modified_at_ms
                        )
                    )
        return sorted(stored_objects)

    @contextmanager
    def _translating_errors(
        self, operation_name: str, name: str, *, exclusive: bool = False
    ) -> Iterator[None]:
        """Convert obstore's exceptions in the block into `ObjectStore` errors with a short message.

        obstore's messages have dozens of lines, so only the S3 server's own explanation is kept.
        """
        try:
            yield
        except (BaseError, OSError, NotImplementedError) as error:
            error_text = str(error)
            error_code = ""
            is_transient = False
            http_status = (
                status_match[1]
                if (status_match := re.search(r"status code: (\d{3})", error_text))
                else ""
            )
            if server_error_match := re.search(
                r"<Code>(.*?)</Code>\s*<Message>(.*?)\.?</Message>", error_text
            ):
                error_code = server_error_match[1]
                reason = f"{server_error_match[2]} ({error_code})"
            elif causes := re.findall(r'message: "(.*)"|(TimedOut|InvalidCertificate)', error_text):
                error_code = "".join(causes[-1])
                reason = f"{self._server_name} cannot be reached ({error_code})"
            else:
                reason = error_text.partition("\n")[0][:500]
            if http_status:
                is_transient = http_status in _TRANSIENT_STATUSES or error_code == "RequestTimeout"
            elif "HttpError" in error_text:
                is_transient = self._has_ever_succeeded and error_code != "InvalidCertificate"
            error_class = StoreUnavailable if is_transient else StoreFailed
            if isinstance(error, AlreadyExistsError):
                error_class = ObjectExists
            elif isinstance(error, FileNotFoundError) and error_code != "NoSuchBucket":
                error_class = ObjectMissing
            elif http_status == "400" and re.search("(?i)content-md5|x-amz-checksum", reason):
                error_class = _ChecksumRequired
            elif exclusive and (http_status == "501" or "NotImplemented" in error_text):
                error_class = ExclusiveWriteUnsupported
                self._lacks_conditional_writes = True
            message = f"cannot {operation_name} {name} in {self.location}: {reason}{_ADVICE_BY_ERROR_CODE.get(error_code, '')}"
            raise error_class(redact_urls(message)) from None
        self._has_ever_succeeded = True


@atexit.register
def _wait_for_library_threads() -> None:
    """Delay the interpreter's shutdown while one of obstore's threads is running Python code.

    Such a thread delivers a result by waking the event loop, so the program can finish before the
    thread has returned. Python would then end the thread by force, which aborts the whole process.
    """
    deadline_s = time.monotonic() + THREAD_WAIT_AT_EXIT_S
    while time.monotonic() < deadline_s:
        running_thread_ids = sys._current_frames().keys()  # noqa: SLF001 - this function is documented
        if running_thread_ids <= {thread.ident for thread in threading.enumerate()}:
            return
        time.sleep(0.001)
