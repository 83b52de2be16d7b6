"""Composes and starts one node's access control."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable
from functools import partial
from typing import Final

from replication.intervals import run_periodically
from replication.ports import Clock, ComputeWorker, Random
from replication.tasks import TaskOwner
from streamlog.access.audit import AGGREGATION_INTERVAL_MS, AccessAudit
from streamlog.access.authenticator import Authenticator
from streamlog.access.control import AccessControl
from streamlog.access.login import LoginService
from streamlog.access.passwords import PasswordChecker
from streamlog.access.ports import AccessPorts
from streamlog.access.quotas import Quotas
from streamlog.access.session import LoginSession
from streamlog.cluster.cluster import Cluster
from streamlog.cluster.metadata.records import AlterAccess
from streamlog.model.access.entries import (
    ORIGINAL_RESOURCE_TYPES,
    ROLE_PREFIX,
    Acl,
    Operation,
    ResourceType,
    RoleMember,
    User,
)
from streamlog.model.errors import StreamlogError
from streamlog.model.settings.live import LiveSettings

ADMIN: Final = "admin"
"""The name of the first user and of its role."""
EXPIRY_CHECK_MS: Final = 1_000
"""The longest time that a stream can outlive its JWT or API key."""
CREATE_ADMIN_RETRY_MS: Final = 200
_ADMIN_FILE_IGNORED_MESSAGE: Final = (
    "admin.password.file is ignored because the cluster has had users or ACLs before, and nobody"
    " may administer it. Run `streamlog user create admin --role admin --new-password-file FILE`"
    " and `streamlog acl allow Role:admin --operation all --cluster --topic '*' --group '*'`."
    " Add --node-certs-dir to both if logins are required."
)

_LOG = logging.getLogger(__name__)


class Access:
    """Builds and runs a node's authentication, authorization, quotas and audit log."""

    def __init__(
        self,
        settings: LiveSettings,
        cluster: Cluster,
        clock: Clock,
        random: Random,
        worker: ComputeWorker,
        ports: AccessPorts,
        on_failure: Callable[[Exception], None],
    ) -> None:
        """Create the components. `on_failure` is called if a bug stops one of their background tasks."""
        config = settings.current
        view = cluster.view
        self._cluster = cluster
        self._ports = ports
        self._on_failure = on_failure
        self._is_authentication_on = config.authentication != "off"
        self.audit = AccessAudit(config.node_id, clock, ports.audit)
        self._authenticator = Authenticator(view, clock, random, ports, self.audit)
        self._tasks = TaskOwner(self._on_task_failed)
        self.quotas = Quotas(view, clock)
        password_checker = PasswordChecker(random, worker, self._tasks)
        self.logins = LoginService(
            settings, view, random, password_checker, self._authenticator, self.audit
        )
        access_check_dependencies = (
            config.authentication,
            view,
            self._authenticator,
            self.quotas,
            self.audit,
        )
        self.control = AccessControl(*access_check_dependencies)
        self.create_session = partial(LoginSession, *access_check_dependencies)

    async def start(self) -> None:
        """Start the background tasks, and return once users can log in."""
        if self._is_authentication_on:
            await self._cluster.caught_up.wait()
            self._tasks.start(
                run_periodically(self._end_expired_streams, lambda: EXPIRY_CHECK_MS),
                "expiry of logins",
            )
        if self._is_authentication_on or self._ports.audit is not None:
            self._tasks.start(
                run_periodically(
                    self._flush_audit_and_drop_idle_buckets, lambda: AGGREGATION_INTERVAL_MS
                ),
                "audit",
            )
        if self._ports.admin_credentials:
            await self._create_admin()
        elif self._is_authentication_on and not self._cluster.view.policy.users:
            _LOG.warning("no_admin", extra={"reason": "set admin.password.file on a node"})
        self._authenticator.is_ready = True

    async def stop(self) -> None:
        """Refuse further logins and flush the audit log."""
        self._authenticator.is_ready = False
        await self._tasks.stop()
        self.audit.flush()

    async def _create_admin(self) -> None:
        """Create the first user, but only in a cluster that has never had users.

        A restart must not restore a user or a permission that was revoked.
        """
        user = User(ADMIN, self._ports.admin_credentials)
        admin_acls = (
            Acl(ROLE_PREFIX + ADMIN, Operation.ALL, resource_type)
            for resource_type in ORIGINAL_RESOURCE_TYPES
        )
        command = AlterAccess((user, RoleMember(ADMIN, ADMIN), *admin_acls), only_first=True)
        while (state := self._cluster.view.state) is None or not state.decoy_key:
            try:
                change, _ = await self._cluster.operations.alter_access(command)
            except StreamlogError as error:
                _LOG.warning("no_admin", extra={"reason": error.message})
                if not error.reason.info.retriable and not error.reason.info.indefinite:
                    return
                await asyncio.sleep(CREATE_ADMIN_RETRY_MS / 1_000)
            else:
                if change.added:
                    _LOG.info("admin_created")
        policy = self._cluster.view.policy
        if not any(
            policy.decide(principals, Operation.ALTER, ResourceType.CLUSTER).allowed
            for principals in policy.all_principal_sets()
        ):
            _LOG.warning("no_admin", extra={"reason": _ADMIN_FILE_IGNORED_MESSAGE})

    async def _end_expired_streams(self) -> None:
        self.control.end_revoked_streams()

    async def _flush_audit_and_drop_idle_buckets(self) -> None:
        self.audit.flush()
        self.quotas.drop_idle_buckets()

    def _on_task_failed(self, error: BaseException) -> None:
        if isinstance(error, Exception):
            self._on_failure(error)
