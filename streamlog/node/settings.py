"""Derives the settings of replication and storage from a node's settings.

Limits without a setting of their own scale with the others, so that a small journal, as in tests
and the simulator, gets small reserves.
"""

from __future__ import annotations

from replication.multiraft.settings import ReplicationSettings, SettingOutOfRange
from streamlog.model.errors import Reason, StreamlogError
from streamlog.model.settings.node import NodeConfig
from streamlog.storage.journal.journal import JournalSettings
from streamlog.storage.store_settings import StoreSettings

_BLOCK_BYTES = 4096
_CHECKPOINTS_PER_PURGE = 60


def replication_settings(config: NodeConfig) -> ReplicationSettings:
    """Return the settings of Raft and its transport. Raises StreamlogError(INVALID_CONFIG)."""
    try:
        return ReplicationSettings(
            election_timeout_ms=config.election_timeout_ms,
            heartbeat_interval_ms=config.heartbeat_interval_ms,
            retry_interval_ms=max(10, config.election_timeout_ms / 2),
            append_bytes_max=config.replication_message_bytes,
            inflight_bytes_max=config.replication_inflight_bytes,
            group_uncommitted_bytes_max=config.replication_uncommitted_bytes,
            full_mesh_nodes_max=config.heartbeat_mesh_nodes,
        )
    except SettingOutOfRange as error:
        raise StreamlogError(Reason.INVALID_CONFIG, str(error)) from error


def store_settings(config: NodeConfig) -> StoreSettings:
    """Return the settings of the journal and the checkpoints."""
    journal = JournalSettings(
        file_bytes=config.journal_file_bytes // _BLOCK_BYTES * _BLOCK_BYTES,
        files_max=config.journal_files,
    )
    journal_bytes = journal.file_bytes * journal.files_max
    defaults = StoreSettings()
    return StoreSettings(
        journal=journal,
        # A producer closes a batch just below its batch size, which by default equals this setting.
        direct_bytes=config.journal_direct_bytes * 15 // 16,
        checkpoint_interval_ms=config.checkpoint_interval_ms,
        checkpoint_bytes=min(defaults.checkpoint_bytes, journal_bytes // 4),
        journal_purge_interval_ms=min(
            defaults.journal_purge_interval_ms,
            _CHECKPOINTS_PER_PURGE * config.checkpoint_interval_ms,
        ),
        disk_reserve_bytes=config.disk_reserve_bytes,
        journal_reserve_bytes=min(defaults.journal_reserve_bytes, journal_bytes // 8),
    )
