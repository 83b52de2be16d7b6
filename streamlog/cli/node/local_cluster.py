"""The former name of `streamlog.tools.local_cluster`, which copies of the released demo import."""

from streamlog.tools.local_cluster import LocalCluster, forget_client_variables, free_ports, serves

__all__ = ["LocalCluster", "forget_client_variables", "free_ports", "serves"]
