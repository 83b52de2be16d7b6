"""Lets the nodes in this process act as a release with another newest cluster version."""

from streamlog.cluster import membership_rules, registration
from streamlog.cluster.metadata import codec


def release_with(monkeypatch, version):
    """Make nodes support no version above `version`, and start new clusters with it."""
    for module in (membership_rules, registration, codec):
        monkeypatch.setattr(module, "NEWEST_VERSION", version)
