"""Keeps the file `node.identity` intact while the node runs.

A node needs this file to start. Without a check, damage would go unnoticed until a restart, perhaps
of several nodes at once. The running node knows the correct content, so it reads the file once per
scrub interval and rewrites it if it is damaged or outdated. It never overwrites the identity of
another directory. The node stops instead, because its path now leads elsewhere.

A failed write stops the node, like any other. An error from the directory's fsync may concern
another file, and the kernel reports it only once. If the disk is full, the write waits.
"""

from __future__ import annotations

import logging
from collections.abc import Callable

from replication.errors import StorageFailed
from replication.ports import Disk
from streamlog.storage.identity import (
    DataDirectoryIdentity,
    IdentityRefused,
    find_identity_damage,
    write_identity,
)

_LOG = logging.getLogger(__name__)


class IdentityFileRepairer:
    """Checks that the file `node.identity` still holds the running node's identity, and repairs it."""

    def __init__(
        self, disk: Disk, identity: DataDirectoryIdentity, on_failure: Callable[[Exception], None]
    ) -> None:
        """Remember the identity that the file should hold, which must include the cluster's id."""
        self._disk = disk
        self._identity = identity
        self._on_failure = on_failure

    async def check_and_repair(self) -> None:
        """Read the file `node.identity`, and rewrite it if it is damaged."""
        try:
            damage = await find_identity_damage(self._disk, self._identity)
        except OSError as error:  # An error such as too many open files is not damage.
            _LOG.info("identity_check_postponed", extra={"reason": str(error)})
            return
        except IdentityRefused as refusal:
            self._on_failure(refusal)
            return
        if damage is None:
            return
        try:
            await write_identity(self._disk, self._identity)
        except OSError as error:
            self._on_failure(StorageFailed("writing the node's identity", str(error)))
        else:
            _LOG.warning("identity_mended", extra={"reason": damage})
