"""Opens the object store that a user has named."""

from __future__ import annotations

import re
from collections.abc import Mapping
from pathlib import Path

from streamlog.adapters.object_stores.folder import FolderStore
from streamlog.model.object_store import ObjectStore
from streamlog.model.redaction import redact_urls


def open_store(location: str, environment: Mapping[str, str]) -> ObjectStore:
    """Return the store at a folder's path or at `s3://BUCKET/PREFIX`, without contacting it.

    `environment` has the AWS_* variables. Raises ValueError if they or the location are not valid.
    """
    if location.startswith("s3://"):
        from streamlog.adapters.object_stores.s3 import S3Store  # It is slow to load.

        return S3Store(location, environment)
    path = location.removeprefix("file://")
    # A mistyped URL must not become a folder on this machine.
    if not path.strip() or re.match(r"\s*\w+(:|//)", path):
        raise ValueError(
            f"the location {redact_urls(location)!r} is not supported; give the path of a folder,"
            " or s3://BUCKET/PREFIX"
        )
    return FolderStore(Path(path).expanduser().absolute())
