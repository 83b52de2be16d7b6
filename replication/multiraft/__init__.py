"""Drives the Raft groups of one node, and carries out their effects on storage and transport."""

from replication.multiraft.host import MultiRaft
from replication.multiraft.settings import ReplicationSettings, SettingOutOfRange
from replication.transport.identity import NodeIdentity

__all__ = ["MultiRaft", "NodeIdentity", "ReplicationSettings", "SettingOutOfRange"]
