"""An alias of `streamlog.tools.local_cluster`, kept because the released demo imports this name."""

from streamlog.tools.local_cluster import LocalCluster, forget_client_variables, free_ports, serves

__all__ = ["LocalCluster", "forget_client_variables", "free_ports", "serves"]
