"""The public names of the doctor, which finds out what is wrong with a cluster.

The implementation is `streamlog.tools.doctor`.
"""

from streamlog.tools.doctor import Finding, Severity, diagnose

__all__ = ["Finding", "Severity", "diagnose"]
